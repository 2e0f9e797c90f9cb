"""What the documents have from the code and from what was measured; ``UPDATE_GOLDEN=1`` writes it anew.

``<!-- made: NAME -->`` on a line of its own begins a table, and ``<!-- end -->`` ends it.
"""

from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.docs.pages import DOCUMENTS, GENERATED
from tests.docs.tables import TABLES, made
from tests.golden import check_golden

PAGES = {file: text for file in DOCUMENTS if GENERATED.search(text := file.read_text(encoding="utf-8"))}


@pytest.mark.parametrize("file", PAGES, ids=lambda file: str(file.relative_to(ROOT)))
def test_a_page_has_what_the_code_and_the_results_say(file: Path):
    tables = GENERATED.sub(lambda table: f"{table[1]}\n{made(table[2])}\n\n", PAGES[file])
    check_golden(file, tables)


def test_every_table_is_in_one_page():
    names = [name for text in PAGES.values() for _, name in GENERATED.findall(text)]
    assert sorted(name for name in names if ": " not in name) == sorted(TABLES)
    assert len(names) == len(set(names))
