"""The command line understands every command that a message advises."""

import ast
import re
import shlex
from importlib import import_module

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


def list_remedies(file):
    """Yield the arguments of each call of ``advise``, and each tuple that is a tuchanka command."""
    text = file.read_text(encoding="utf-8")
    if "base.advice import" not in text:
        return
    module = import_module(".".join(file.relative_to(SOURCE.parent).with_suffix("").parts))

    def evaluate(node):
        if isinstance(node, ast.Starred):
            return getattr(module, ast.unparse(node.value), ())
        return [node.value if isinstance(node, ast.Constant) else VALUE]

    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "advise":
            yield [word for argument in node.args[1:] for word in evaluate(argument)]
        elif isinstance(node, ast.Tuple) and len(node.elts) > 2:
            yield [word for argument in node.elts for word in evaluate(argument)]


def test_every_remedy_is_understood_and_accepts_no_loss():
    remedies = [words for file in SOURCE.rglob("*.py") for words in list_remedies(file) if words[:1] == ["tuchanka"]]
    assert len(remedies) > 70
    assert not [words for words in remedies if "--force" in words or find_error(" ".join(words[1:]))]
