from tuchanka.base.instance_paths import InstancePaths
from tuchanka.postgres.pg_upgrade import analyze, failure, reason

REFUSED = """\
Performing Consistency Checks on Old Live Server
------------------------------------------------
Checking cluster versions                                     ok
Checking for prepared transactions                            fatal

The source cluster contains prepared transactions
Failure, exiting
"""


def test_what_it_refuses_is_one_line():
    assert reason(REFUSED) == "The source cluster contains prepared transactions"


def test_what_ends_it_without_a_step_is_its_last_words():
    assert reason("a\n\nconnection to server failed: no such file\nFailure, exiting\n").endswith("no such file")
    assert reason("") == "it says nothing"


def test_a_program_that_it_started_says_why_in_its_log():
    error = 'pg_restore: error: could not execute query: ERROR:  type "box3d" does not exist'
    assert failure(f"pg_restore: creating TYPE\n{error}\nCommand was: CREATE TABLE\n    a box3d\n);\n") == error
    assert failure("Segmentation fault\n") == "Segmentation fault"
    assert failure("") == ""


def test_statistics_that_came_along_are_not_made_before_the_missing_ones():
    commands = [" ".join(words[5:]) for words in analyze(InstancePaths(18, "krogan2"), 5432)]
    assert commands == ["--port=5432 --analyze-in-stages --missing-stats-only", "--port=5432 --analyze-only"]
    assert [words[-1] for words in analyze(InstancePaths(17, "krogan2"), 5432)] == ["--analyze-in-stages"]


def test_since_17_no_step_is_fatal_for_a_type_of_a_column():
    said = "Checking data type usage  failed check: reg*\n\nData type checks failed: \nWhy.\n\nA list:\n    /file\n"
    assert reason(said) == "Why. A list: /file"
