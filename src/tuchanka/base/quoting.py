"""Quoting of values for SQL statements and shell scripts, where no driver or argument list carries them. Pure."""

import shlex


def identifier(name: str) -> str:
    """Return the name as an SQL identifier."""
    return '"' + name.replace('"', '""') + '"'


def literal(text: str) -> str:
    """Return the text as an SQL literal, whatever ``standard_conforming_strings`` says; it may follow a word."""
    return " E'" + text.replace("\\", "\\\\").replace("'", "\\'") + "'"


def with_variables(script: str, /, **variables: object) -> str:
    """Return the shell script, preceded by assignments of these variables."""
    return "".join(f"{name}={shlex.quote(str(value))}\n" for name, value in variables.items()) + script
