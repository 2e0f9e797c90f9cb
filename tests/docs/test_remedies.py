"""The command line understands every command that a message advises."""

import ast
import re
import shlex

from typer.exceptions import TyperException

from tests.docs.commands import COMMANDS, parse
from tests.render.recorded import SOURCE

ADVICE = re.compile(r"(?i)\b(?:run|see|with|use|then) 'tuchanka ([a-z][^'\n]*)'")
VALUE = "15"


def list_texts(file):
    """An inserted value becomes a number, which is also a name."""
    text = file.read_text(encoding="utf-8")
    if file.suffix != ".py" or "'tuchanka " not in text:
        yield re.sub(r"\{\{.*?\}\}", VALUE, text)
        return
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.JoinedStr):
            yield "".join(part.value if isinstance(part, ast.Constant) else "{}" for part in node.values)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield node.value


def find_error(command):
    """What is appended to a word, or ends the command, may be further options or nothing."""
    if command.endswith(" --help") and command.removesuffix(" --help") in COMMANDS:
        return None
    command = re.sub(r"(?<=[\w}])\{\w*\}", "", command)
    for variant in (command, command.removesuffix(" {}")):
        try:
            return parse(shlex.split(re.sub(r"\{\w*\}|\b[A-Z]+\b", VALUE, variant)))
        except TyperException as error:
            message = error.format_message()
    return message


def test_every_advised_command_is_understood():
    files = (file for file in SOURCE.rglob("*") if file.suffix in {".py", ".pl", ".sh", ".j2"})
    advised = {(file, command) for file in files for text in list_texts(file) for command in ADVICE.findall(text)}
    wrong = [f"{file.relative_to(SOURCE)}: {own}: {error}" for file, own in advised if (error := find_error(own))]
    assert len(advised) > 200
    assert not wrong, "\n".join(sorted(wrong))
