"""The pages of the manual, and the other documents of the project."""

import re
from pathlib import Path

from tests.conftest import ROOT

DOCS = ROOT / "docs"
MANUAL = sorted(DOCS.rglob("*.md"))
USERS_PAGES = [ROOT / "README.md", *MANUAL]
DOCUMENTS = [
    *MANUAL,
    *sorted(ROOT.glob("*.md")),
    *sorted(
        file for place in ("src", "benchmarks", "examples", "plugin") for file in (ROOT / place).rglob("README.md")
    ),
]
FENCE = re.compile(r"^ *```(\w*)\n(.*?)^ *```", re.DOTALL | re.MULTILINE)
GENERATED = re.compile(r"^(<!-- made: ([^>]*) -->\n).*?(?=^<!-- end -->)", re.DOTALL | re.MULTILINE)


def read_page(name: str) -> str:
    """Return a page of the manual, by its path below docs/."""
    return (DOCS / name).read_text(encoding="utf-8")


def list_anchors(file: Path) -> set[str]:
    """Return the anchors of a document's headings, as GitHub makes them."""
    headings = re.findall(r"(?m)^#+ (.*)$", FENCE.sub("", file.read_text(encoding="utf-8")))
    return {make_anchor(heading) for heading in headings}


def make_anchor(heading: str) -> str:
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def list_inline_code(text: str) -> list[str]:
    """Return what stands between backticks in a page's prose, each on one line."""
    prose = FENCE.sub("", GENERATED.sub("", text))
    return [" ".join(code.split()) for code in re.findall(r"`([^`]+)`", prose)]
