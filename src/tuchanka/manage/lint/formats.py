"""A topology's problems as other programs read them: annotations of GitHub's checks, and SARIF. Pure."""

import re
from collections.abc import Iterable
from itertools import takewhile
from typing import Any

from tuchanka.base.errors import Problem

SARIF = "https://docs.oasis-open.org/sarif/sarif/v2.1.0/errata01/os/schemas/sarif-schema-2.1.0.json"
_PLACE = re.compile(r"\bline ([0-9]+)\b|\(at end of document\)")
_HEADER = re.compile(r"^\s*\[+\s*([^\]]+?)\s*\]+")
_ASSIGNED = re.compile(r"^\s*([A-Za-z0-9_.\"' -]+?)\s*=")


def line_of(text: str, key: str) -> int:
    """Return the line of a TOML text where a dotted key is written, or the nearest one; from 1."""
    wanted, table = _parts(key), list[str]()
    best, deepest = 1, 0
    for number, line in enumerate(text.splitlines(), 1):
        if header := _HEADER.match(line):
            table = names = _parts(header[1])
        elif assigned := _ASSIGNED.match(line):
            names = [*table, *_parts(assigned[1])]
        else:
            continue
        common = len(list(takewhile(lambda pair: pair[0] == pair[1], zip(names, wanted, strict=False))))
        if common > deepest:
            best, deepest = number, common
    return best


def _line(problem: Problem, text: str) -> int:
    """Return the line that a problem is about; a syntax error has no key, and names the line itself."""
    has_key = problem.where and not _PLACE.fullmatch(problem.where)
    if not has_key and (place := _PLACE.search(problem.where or problem.what)):
        return int(place[1] or len(text.rstrip().splitlines()))
    return line_of(text, problem.where)


def _parts(key: str) -> list[str]:
    """Split a dotted TOML key into its names, without quotes and array indexes."""
    return [part.strip().strip("\"'") for part in re.sub(r"\[\d+\]", "", key).split(".")]


def as_github(problems: Iterable[Problem], file: str, text: str) -> str:
    """Return a workflow command for each problem of the file with this text, which GitHub shows beside the line.

    Source: GitHub, "Workflow commands for GitHub Actions", "Setting an error message".
    """
    lines = [
        f"::{problem.severity} file={_escaped(file, ':,')},line={_line(problem, text)},"
        f"title={_escaped(problem.where, ':,')}::{_escaped(f'{problem.what}; {problem.hint}')}\n"
        for problem in problems
    ]
    return "".join(lines)


def _escaped(text: str, more: str = "") -> str:
    """Percent-encode ``%``, line breaks and the characters in ``more``, for a GitHub workflow command."""
    for character in f"%\r\n{more}":
        text = text.replace(character, f"%{ord(character):02X}")
    return text


def as_sarif(problems: Iterable[Problem], file: str, text: str, version: str) -> dict[str, Any]:
    """Return the problems of a file as SARIF 2.1.0, which code scanning and many editors read."""
    results = []
    for problem in problems:
        place = {"artifactLocation": {"uri": file}, "region": {"startLine": _line(problem, text)}}
        result = {"ruleId": "topology", "level": problem.severity, "message": {"text": str(problem)}}
        results.append(result | {"locations": [{"physicalLocation": place}]})
    rule = {"id": "topology", "shortDescription": {"text": "A topology that is invalid or unsafe"}}
    driver = {"name": "tuchanka", "version": version, "rules": [rule]}
    return {"$schema": SARIF, "version": "2.1.0", "runs": [{"tool": {"driver": driver}, "results": results}]}
