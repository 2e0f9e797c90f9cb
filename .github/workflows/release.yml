# A tag v1.2.3 becomes a release: its part of the changelog, the wheel, the source archive and the machines' image.
# With the repository's variable PUBLISH_URL, both packages also go to that package index, by trusted publishing.
name: release
on:
  push:
    tags: ['v[0-9]*']
permissions:
  contents: write
jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: sudo ln -s "$(command -v python3.15)" /usr/local/bin   # for sudo
      - run: scripts/check
      - name: What has changed
        run: |
          sed -n "/^## \[${GITHUB_REF_NAME#v}\]/,/^## \[/{//!p}" CHANGELOG.md > notes.md
          grep -q . notes.md || { echo "CHANGELOG.md has no part for $GITHUB_REF_NAME"; exit 1; }
      - run: .venv/bin/uv build
      - run: .venv/bin/uv build plugin --out-dir dist
      - run: .venv/bin/uv tool run twine check --strict dist/*
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: dist
      - name: The machines' image
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends mmdebstrap debian-archive-keyring zstd
          sudo .venv/bin/tuchanka image save "dist/tuchanka-image-${GITHUB_REF_NAME#v}-$(uname -m).tar.zst"
      - run: gh release create "$GITHUB_REF_NAME" dist/*.whl dist/*.tar.gz dist/*.tar.zst --verify-tag --notes-file notes.md
        env:
          GH_TOKEN: ${{ github.token }}
  publish:
    if: vars.PUBLISH_URL
    needs: release
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: packages
    permissions:
      id-token: write   # in a job of its own, which runs none of the project's code
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: dist
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          repository-url: ${{ vars.PUBLISH_URL }}
          skip-existing: true   # pytest-tuchanka keeps its version while it does not change
