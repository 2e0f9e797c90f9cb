"""The words of the field, in what users read and in the code: no poetry, and one word for one thing."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
READ = ("src", "docs", "examples", "scripts", "benchmarks")
PROSE = sorted(
    file
    for place in (*READ, "README.md", "CHANGELOG.md", "ARCHITECTURE.md", "CONTRIBUTING.md")
    for file in ([ROOT / place] if (ROOT / place).is_file() else (ROOT / place).rglob("*"))
    if file.is_file()
    and file.suffix in {"", ".py", ".md", ".toml", ".j2", ".sh", ".pl", ".pm", ".html", ".css", ".js"}
    if "__pycache__" not in file.parts
)
# What was recorded, and what is rendered, isn't written here.
TESTS = sorted(
    file
    for file in (ROOT / "tests").rglob("*.py")
    if file != Path(__file__) and not {"recorded", "golden"}.intersection(file.parts)
)
# What isn't written → what is.
INSTEAD = {
    r"for[ _]ever": "without end, or what ends it",
    r"whoever": "who or what it is",
    r"merc(y|iful)": "nothing",
    r"st(ands?|ood|anding)[ _]still": "is frozen, is paused",
    r"at[ _]leisure": "nothing",
    # In quotes it is a key that programs read.
    r"m(?<!\"m)end(s|ed|ing)?": "repair, restore, correct",
    r"goodbye": "without an orderly stop",
}


# No letter may be before a word. That is asked after its first letter, which is found quicker.
WORDS = {
    re.compile(rf"{word[0]}(?<![a-z]{word[0]}){word[1:]}(?![a-z])"): instead for word, instead in INSTEAD.items()
}


def test_only_words_that_a_dba_would_use():
    found = [
        f"{file.relative_to(ROOT)}:{text[: match.start()].count(chr(10)) + 1}: {match[0]!r}; write {instead}"
        for file in PROSE + TESTS
        for text in [file.read_text(encoding="utf-8").lower()]
        for word, instead in WORDS.items()
        for match in word.finditer(text)
    ]
    assert found == []


def test_comments_and_messages_name_the_program_that_acts():
    # In quotes or after "=", "nobody" is the name of an account.
    vague = re.compile(r"""(?<![\w"'`=])([Nn]o|[Ss]ome|[Aa]ny|[Ee]very)body\b""")
    found = [
        f"{file.relative_to(ROOT)}: {match[0]!r}"
        for file in PROSE
        for match in vague.finditer(file.read_text(encoding="utf-8"))
    ]
    assert found == []


MANUAL = sorted(
    [ROOT / "README.md", ROOT / "SECURITY.md", *(ROOT / "docs").rglob("*.md"), *(ROOT / "src").rglob("README.md")]
)
# Code and quoted output are not the manual's prose.
NOT_PROSE = re.compile(r"^```.*?^```|`[^`]*`", re.DOTALL | re.MULTILINE)
# Informal wording → the term that the manual uses.
INFORMAL = {
    r"(no|some|any|every)body|no one|someone": "the program or the role that acts",
    r"folders?": "directory",
    r"(no|make|makes|needs?|more|free|little) room": "disk space",
    r"for good": "permanently",
    r"anew": "again",
    r"(writes|reads) (are|were) away": "write outage",
    r"(that|this|the other|the new|the old) one(?=[.,;:]| is| has)": "the noun",
}


def test_the_manual_uses_no_informal_words():
    found = [
        f"{file.relative_to(ROOT)}: {match[0]!r}; write {instead}"
        for file in MANUAL
        for prose in [" ".join(NOT_PROSE.sub("", file.read_text(encoding="utf-8")).lower().split())]
        for words, instead in INFORMAL.items()
        for match in re.finditer(rf"\b(?:{words})\b", prose)
    ]
    assert found == []
