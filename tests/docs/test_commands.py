"""Every example of the manual is understood by the program."""

import re
import shlex
from collections.abc import Iterator
from fnmatch import fnmatch
from itertools import takewhile
from pathlib import Path

from typer.exceptions import TyperException

from tests.conftest import ROOT
from tests.docs.commands import COMMANDS, PROGRAM, parse
from tests.docs.pages import DOCUMENTS, USERS_PAGES, list_inline_code
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.pair.faults import FAULTS
from tuchanka.ui.cli.main import WORDS

CODE = re.compile(r"^```\w*\n(.*?)^```|((?:^    [^\n]*\n)+)", re.DOTALL | re.MULTILINE)
COMMAND = re.compile(r"^ *(?:sudo |source <?\()?(?:[\w./]*/)?tuchanka (.*)$", re.MULTILINE)
# What shows how a command line is made up is none.
PATTERN = re.compile(r"[…\[]")
OPTION = re.compile(r"(?<![\w-])--[a-z][a-z-]*")
OTHER_PROGRAMS_OPTIONS = {"--config-path"}  # pgBackRest's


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
PAGES = [*DOCUMENTS, *sorted((ROOT / "examples").glob("*.toml"))]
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


def list_options(*commands) -> set[str]:
    parameters = (parameter for command in (PROGRAM, *commands) for parameter in command.params)
    return {"--help", *(name for parameter in parameters for name in (*parameter.opts, *parameter.secondary_opts))}


def find_unknown_words(code: str) -> set[str]:
    """Return the command or the options that do not exist, in inline code such as ``restore --force``."""
    words = code.partition(" -- ")[0].removeprefix("sudo ").split()
    is_named = words[0] == "tuchanka" and len(words) > 1
    words = words[is_named:]
    options = {*OPTION.findall(" ".join(words))}
    if words[0].startswith("--"):
        return options - list_options(*COMMANDS.values()) - OTHER_PROGRAMS_OPTIONS
    words = next(
        ([*command, *words[len(alias) :]] for alias, command in WORDS.items() if (*words[: len(alias)],) == alias),
        words,
    )
    if command := COMMANDS.get(" ".join(words[:2])) or COMMANDS.get(words[0]):
        return set() if words[0] == "psql" and not is_named else options - list_options(command)
    if words[0] in PROGRAM.commands:
        return {word for word in words[1:2] if word.isalpha() and word.islower()}
    return {words[0]} if is_named and words[0].islower() else set()


def test_the_prose_names_only_commands_and_options_that_exist():
    codes = ((file.name, code) for file in USERS_PAGES for code in list_inline_code(read(file)) if code)
    assert [(page, code) for page, code in codes if find_unknown_words(code)] == []
    for wrong in ("tuchanka repair", "archive repair", "status --force", "--nosuch"):
        assert find_unknown_words(wrong), wrong


def test_a_release_has_the_image_that_it_saves():
    text = (ROOT / ".github" / "workflows" / "release.yml").read_text(encoding="utf-8")
    (saved,) = re.findall(r'tuchanka image save "(.+)"$', text, re.MULTILINE)
    (attached,) = re.findall(r"gh release create .*", text)
    assert [one for one in attached.split() if fnmatch(re.sub(r"\$\{.*?\}|\$\(.*?\)", "x", saved), one)]
