"""What the pages have from the code and from what was measured; ``UPDATE_GOLDEN=1`` writes it anew.

``<!-- made: NAME -->`` on a line of its own begins a table, and ``<!-- end -->`` ends it.
"""

import re
from pathlib import Path

import pytest

from tests.docs.tables import TABLES, made
from tests.golden import check_golden

ROOT = Path(__file__).parents[2]
BEGIN = r"<!-- made: ([^>]*) -->"
TABLE = re.compile(rf"^({BEGIN}\n).*?(?=^<!-- end -->)", re.DOTALL | re.MULTILINE)
FILES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
PAGES = {file: text for file in FILES if re.search(BEGIN, text := file.read_text(encoding="utf-8"))}


@pytest.mark.parametrize("file", PAGES, ids=lambda file: str(file.relative_to(ROOT)))
def test_a_page_has_what_the_code_and_the_results_say(file: Path):
    tables = TABLE.sub(lambda found: f"{found[1]}\n{made(found[2])}\n\n", PAGES[file])
    check_golden(file, tables)


def test_every_table_is_in_one_page():
    names = [name for text in PAGES.values() for _, name in TABLE.findall(text)]
    assert sorted(name for name in names if ": " not in name) == sorted(TABLES)
    assert len(names) == len(set(names))
