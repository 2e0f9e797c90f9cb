"""Which local files ``tuchanka psql`` reads for psql's arguments."""

from pathlib import Path

import pytest

from tests.refusals import raises_code
from tests.ui.cli.conftest import Tuchanka
from tuchanka.base.errors import InputError
from tuchanka.ui.cli import psql_files
from tuchanka.ui.cli.psql_files import Invocation, read_invocation


@pytest.fixture(autouse=True)
def _work_in_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    "words", ["", "-f -", "-c -f", "-Ff", "-v x=-f shop", "--help=variables", "--nosuch", "-o /dev/null", "-o |less"]
)
def test_arguments_without_a_local_file_are_passed_unchanged(words: str):
    assert read_invocation(words.split()) == Invocation(tuple(words.split()))


@pytest.mark.parametrize("words", ["-f a.sql", "-Atfa.sql", "--file a.sql", "shop --file=a.sql", "--fil=./a.sql"])
def test_each_spelling_of_the_option_reads_the_file(words: str):
    Path("a.sql").write_bytes(b"select '\xe9';")
    invocation = read_invocation(words.split())
    assert invocation.inputs == {str(Path.cwd() / "a.sql"): b"select '\xe9';"}
    assert "a.sql" in invocation.arguments


def test_only_files_that_a_script_names_by_a_relative_path_are_read(tmp_path: Path):
    for name in ("included", "commented", "absolute"):
        Path(name).write_text("\\i a.sql")
    Path("a.sql").write_text(f"\\include included;\n-- \\i commented\n\\i {tmp_path}/absolute\n\\i missing\n")
    assert [Path(path).name for path in read_invocation(["-f", "a.sql"]).inputs] == ["a.sql", "included"]


def test_a_missing_file_is_refused():
    with raises_code(InputError, "file-unreadable", r"gone\.sql: "):
        read_invocation(["-f", "gone.sql"])


def test_the_command_reads_the_file_before_it_looks_for_the_primary(tuchanka: Tuchanka):
    tuchanka("psql", "shop", "--", "-f", "gone.sql").refused(2, "gone.sql", code="file-unreadable")


def test_files_that_could_fill_the_primarys_disk_are_refused(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(psql_files, "LIMIT_BYTES", 10)
    for name in ("a.sql", "b.sql"):
        Path(name).write_text("select 1;")
    with raises_code(InputError, "invalid-input", r"b\.sql: .*standard input"):
        read_invocation(["-f", "a.sql", "-f", "b.sql"])
