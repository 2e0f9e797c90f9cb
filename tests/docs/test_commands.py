"""Every example of the manual is understood by the program."""

import re
import shlex
from collections.abc import Iterator
from fnmatch import fnmatch
from itertools import takewhile
from pathlib import Path

from typer.exceptions import TyperException

from tests.docs.commands import COMMANDS, parse
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.pair.faults import FAULTS
from tuchanka.ui.cli.main import FLAGS

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "reference" / "commands.md").read_text(encoding="utf-8")
CODE = re.compile(r"^```\w*\n(.*?)^```|((?:^    [^\n]*\n)+)", re.DOTALL | re.MULTILINE)
COMMAND = re.compile(r"^ *(?:sudo |source <?\()?(?:[\w./]*/)?tuchanka (.*)$", re.MULTILINE)
# What shows how a command line is made up is none.
PATTERN = re.compile(r"[…\[]")


def commands_in(text: str) -> Iterator[tuple[str, ...]]:
    """The words after each ``tuchanka`` in a page's code."""
    for code in CODE.findall(text):
        for line in COMMAND.findall("".join(code).replace("\\\n", "")):
            if not PATTERN.search(line.partition(" #")[0]):
                words = shlex.shlex(line, posix=True, punctuation_chars=True)
                words.whitespace_split = True
                yield tuple(takewhile(lambda word: not set(word) <= set("();<>|&"), words))


def read(file: Path) -> str:
    """A page, or what the comments of an example say."""
    text = file.read_text(encoding="utf-8")
    return re.sub("^#", "  ", text, flags=re.MULTILINE) if file.suffix == ".toml" else text


WORKFLOWS = sorted((ROOT / ".github" / "workflows").glob("*.yml"))
PAGES = [*sorted((ROOT / "docs").rglob("*.md")), *ROOT.glob("*.md"), *sorted((ROOT / "examples").glob("*.toml"))]
HELP = "".join(
    f"    {one}\n"
    for command in COMMANDS.values()
    for one in re.findall(r"\[bold\](tuchanka \S+ [^[]+)", command.help)
)
EXAMPLES = sorted({words for text in (HELP, *map(read, [*PAGES, *WORKFLOWS])) for words in commands_in(text)})


def test_every_example_is_understood():
    wrong = []
    for words in EXAMPLES:
        named = {words[place + 1] for place, word in enumerate(words) if word in {"--fault", "inject"}}
        faults = {*FAULTS, "all"} if "try" in words[:2] else CATALOGUE
        try:
            parse(words)
        except TyperException as error:
            wrong.append(f"{' '.join(words)}: {error.format_message()}")
        wrong += [f"{' '.join(words)}: there is no fault {name}" for name in named - {*faults, "NAME"}]
    assert wrong == []


def test_the_inline_commands_for_emergencies_are_understood():
    lines = re.findall(r"`tuchanka ([^`]+)`", read(ROOT / "docs/how-to/emergency.md"))
    assert lines
    for line in lines:
        parse(shlex.split(line))


def test_each_section_that_a_long_test_types_has_commands():
    sources = "".join(map(read, (ROOT / "tests/real").glob("*.py")))
    sections = re.findall(r'read_commands\("([^"]+)", "([^"]+)"\)', sources)
    assert sections
    for page, heading in sections:
        section = read(ROOT / "docs/how-to" / page).partition(f"# {heading}\n")[2].partition("\n#")[0]
        assert any(commands_in(section)), (page, heading)


def test_nothing_is_mentioned_that_does_not_exist():
    inline = {word for file in PAGES for word in re.findall(r"`tuchanka ([a-z][a-z-]*)", read(file))}
    assert inline <= {name.split()[0] for name in COMMANDS}
    known = {name for one in COMMANDS.values() for option in one.params for name in option.opts}
    known |= {"--help", "--lab", "--topology", "--version", *FLAGS, "--link"}  # the last is pg_upgrade's
    assert set(re.findall(r"(?<![\w-])--[a-z][a-z-]*", PAGE)) <= known


def test_a_release_has_the_image_that_it_saves():
    text = (ROOT / ".github" / "workflows" / "release.yml").read_text(encoding="utf-8")
    (saved,) = re.findall(r'tuchanka image save "(.+)"$', text, re.MULTILINE)
    (attached,) = re.findall(r"gh release create .*", text)
    assert [one for one in attached.split() if fnmatch(re.sub(r"\$\{.*?\}|\$\(.*?\)", "x", saved), one)]
