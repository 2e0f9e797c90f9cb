"""The mutations are valid programs, and reach the tests of their file."""

import ast
import subprocess

import pytest

from tests.conftest import ROOT
from tests.mutations.candidates import NAMED, draw_mutations, find_named_mutation, list_mutations
from tests.mutations.nearby import list_nearby_tests

PACKAGE = ROOT / "src/tuchanka"


def test_a_condition_gets_both_outcomes_and_a_call_is_deleted_unless_it_logs():
    source = "async def f():\n    LOG.info('é')\n    if a:\n        await stop(1)\n".encode()
    mutations = list_mutations("f.py", source)
    assert [(one.old, one.new) for one in mutations] == [("a", "False"), ("a", "True"), ("await stop(1)", "pass")]
    assert all(ast.parse(one.apply(source)) for one in mutations)


def test_a_mutated_shell_script_is_valid():
    mutations = draw_mutations(PACKAGE, ["node/pair/withdraw.sh", "node/postgres/data_files.sh"], seed=1)
    assert any("Quorate" in one.old for one in mutations)
    for one in mutations:
        subprocess.run(["sh", "-n"], input=one.apply((PACKAGE / one.path).read_bytes()), check=True)


@pytest.mark.parametrize("name", NAMED)
def test_each_named_mutation_finds_its_text(name: str):
    assert find_named_mutation(PACKAGE, name).old == NAMED[name][1]


def test_the_tests_of_a_file_come_before_the_tests_of_its_users():
    texts = {
        "tuchanka/node/plan.py": "import tuchanka.node.rank",
        "tests/test_a.py": "from tuchanka.node.plan import plan",
        "tests/test_b.py": "from tuchanka.node import rank",
        "tests/test_other.py": "import os",
        "tests/test_rank.py": "from tuchanka.node.plan import plan",
    }
    assert list_nearby_tests("tuchanka/node/rank.py", texts) == [f"tests/test_{n}.py" for n in ("rank", "b", "a")]
