"""Shell and Perl of more than ten lines are kept in files, where shellcheck and ``perl -c`` check them."""

import ast
import re
import shutil
import subprocess
from pathlib import Path

import pytest

SOURCE = Path(__file__).parents[2] / "src" / "tuchanka"
MOST_LINES = 10
SHELL_OR_PERL = re.compile(r'"\$[\w@{]|(?<!\$)\$\(|; (do|then)$|^\s*(done|fi|esac)$|\bmy \(?[$@%]', re.MULTILINE)


def find_files(pattern: str) -> list[str]:
    return sorted(str(file.relative_to(SOURCE)) for file in SOURCE.rglob(pattern))


def find_long_scripts(module: str) -> list[int]:
    """Return the line numbers of the string literals that are long scripts."""
    lines = set()
    for node in ast.walk(ast.parse(module)):
        parts = node.values if isinstance(node, ast.JoinedStr) else [node]
        text = "…".join(
            part.value for part in parts if isinstance(part, ast.Constant) and isinstance(part.value, str)
        )
        if len(text.strip().splitlines()) > MOST_LINES and SHELL_OR_PERL.search(text):
            lines.add(parts[0].lineno)  # type: ignore[attr-defined]
    return sorted(lines)


@pytest.mark.skipif(shutil.which("shellcheck") is None, reason="shellcheck isn't installed")
def test_shellcheck_accepts_every_shell_script():
    done = subprocess.run(
        ["shellcheck", *find_files("*.sh")], cwd=SOURCE, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("name", find_files("*.p[lm]"))
def test_every_perl_script_compiles(name: str):
    done = subprocess.run(
        ["perl", "-Inode/agent", "-c", name], cwd=SOURCE, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr


def test_no_python_string_is_a_long_script():
    found = {name: find_long_scripts((SOURCE / name).read_text(encoding="utf-8")) for name in find_files("*.py")}
    assert {name: lines for name, lines in found.items() if lines} == {}


@pytest.mark.parametrize(
    ("line", "count", "found"),
    [('rm "$1" {path}', 11, [1]), ("my $x = shift;", 11, [1]), ('rm "$1"', 10, []), ("do $$ select 1 $$;", 11, [])],
)
def test_long_scripts_are_told_from_short_scripts_and_sql(line: str, count: int, found: list[int]):
    text = f"{line}\n" * count
    assert find_long_scripts(f"SCRIPT = f'''{text}'''") == found
