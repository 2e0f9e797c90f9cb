"""Histories in a few words: what runs at the same time stands in one string.

``played("ok x+1", "ok x:1; fail x+2")``: a transaction appends 1 to list x; then two run beside each other: one reads
x and sees 1, the other one appends 2 and is rolled back. ``=100`` at the end: it found so much money. ``@2`` at the
very end: a primary on timeline 2 served it; ``@standby``: a standby.
"""

from itertools import count

from tuchanka.measure.analysis.transactions.history import History, collect


def step(word: str):
    if "+" in word:
        key, element = word.split("+")
        return ["append", key, int(element)]
    key, elements = word.split(":")
    return ["r", key, [int(one) for one in elements.split(",") if one]]


def operations(*acts: str):
    processes = count()
    for act in acts:
        cast = [(next(processes), outcome, words) for outcome, *words in map(str.split, act.split(";"))]
        servers = {process: f"pg ({words.pop()[1:]})" for process, _, words in cast if words[-1][0] == "@"}
        totals = {process: words.pop()[1:] for process, _, words in cast if words[-1][0] == "="}
        for process, _, words in cast:
            value = [one if one[0] == "append" else ["r", one[1], None] for one in map(step, words)]
            yield {"type": "invoke", "process": process, "value": value}
        for process, outcome, words in cast:
            done = {"type": outcome, "process": process, "value": [step(word) for word in words]}
            done["server"] = servers.get(process)
            yield done | ({"total": int(total)} if (total := totals.get(process)) else {})


def played(*acts: str) -> History:
    return collect((f"operation {number}", one) for number, one in enumerate(operations(*acts), 1))
