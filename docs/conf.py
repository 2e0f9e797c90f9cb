"""The site of the manual (scripts/site): every page of the checkout; docs/README.md is the index of its sidebar."""

import re
from pathlib import Path

from sphinx.application import Sphinx

ROOT = Path(__file__).parents[1]

project = "tuchanka"
html_title = "tuchanka"
extensions = ["myst_parser", "sphinx_copybutton"]
root_doc = "README"
include_patterns = ["*.md", "docs/**.md", "src/**.md", "benchmarks/README.md"]
exclude_patterns = [".venv", "site"]
myst_heading_anchors = 4
highlight_language = "text"
html_theme = "furo"
html_static_path = ["print.css"]
html_css_files = ["print.css"]
html_show_copyright = False
html_copy_source = False


def contents(app: Sphinx, page: str, source: list[str]) -> None:
    """Give the pages that lead to others a table of contents; links to folders lead nowhere in a site."""
    here = (ROOT / page).parent
    source[0] = re.sub(
        r"\[([^\]]+)\]\(([^)#:]+)\)", lambda link: link[1] if (here / link[2]).is_dir() else link[0], source[0]
    )
    if page == root_doc:
        source[0] += toctree("", "docs/README")
        index = (ROOT / "docs" / "README.md").read_text(encoding="utf-8")
        for part in index.split("\n## ")[1:]:
            if pages := re.findall(r"^- \[.*\]\((.*)\.md\)", part, re.MULTILINE):
                source[0] += toctree(part.partition("\n")[0], *(f"docs/{name}" for name in pages))
        source[0] += toctree("The project", "*") + toctree("For developers", "benchmarks/README", "src/**")


def toctree(caption: str, *pages: str) -> str:
    """Return a table of contents that only the sidebar shows."""
    return "\n".join(
        ["\n\n```{toctree}", ":hidden:", ":glob:", *[f":caption: {caption}"] * bool(caption), "", *pages, "```\n"]
    )


def setup(app: Sphinx) -> None:
    """Register what changes a page before it is read."""
    app.connect("source-read", contents)
