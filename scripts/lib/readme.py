"""README.md as a package index shows it: its links lead into the repository. Run by hatchling when it builds."""

import os
import re
import subprocess
from pathlib import Path
from typing import Any

from hatchling.metadata.plugin.interface import MetadataHookInterface

LINK = re.compile(r"(!?)\[([^\]]*)\]\((?!\w+:)([^)\s]+)\)")


def for_an_index(text: str, repository: str, ref: str) -> str:
    """Return the text with links into the repository; without one, with the relative links' words alone. Pure."""

    def absolute(found: re.Match[str]) -> str:
        picture, words, path = found.groups()
        path = f"README.md{path}" if path.startswith("#") else path
        if repository:
            return f"{picture}[{words}]({repository}/{'raw' if picture else 'blob'}/{ref}/{path})"
        return "" if picture else words

    return LINK.sub(absolute, text)


def web_address(remote: str) -> str:
    """Return where a browser finds what ``git remote`` names; empty where that is no server. Pure."""
    found = re.fullmatch(r"(?:https?://|(?:ssh://)?git@)(?:[^@/]*@)?([\w.-]+)(?::\d+)?[:/](.+?)(?:\.git)?/?", remote)
    return f"https://{found[1]}/{found[2]}" if found else ""


def _git(root: Path, *words: str) -> str:
    try:
        done = subprocess.run(
            ["git", "-C", str(root), *words], capture_output=True, text=True, timeout=20, check=False
        )
    except OSError:  # no git: built from an archive
        return ""
    return done.stdout.strip()


class Hook(MetadataHookInterface):
    """Sets the long description, and the repository as the project's home."""

    def update(self, metadata: dict[str, Any]) -> None:
        """Fill in what the project's table calls dynamic, unless a source archive has brought it along."""
        if "readme" in metadata:
            return
        root = Path(self.root)
        server, name = os.environ.get("GITHUB_SERVER_URL"), os.environ.get("GITHUB_REPOSITORY")
        repository = f"{server}/{name}" if server and name else web_address(_git(root, "remote", "get-url", "origin"))
        ref = _git(root, "describe", "--tags", "--exact-match", "--match", "v[0-9]*") or "HEAD"
        text = (root / "README.md").read_text(encoding="utf-8")
        metadata["readme"] = {"content-type": "text/markdown", "text": for_an_index(text, repository, ref)}
        if repository:
            metadata["urls"] = {"Repository": repository}
