"""How long it takes to judge a history of transactions, and how much memory: anomalies.py [TRANSACTIONS]"""

import json
import resource
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

from tuchanka.measure.analysis.transactions.judge import Judge
from tuchanka.measure.analysis.transactions.reading import read_history
from tuchanka.measure.transactions.work import Lists

SESSIONS, MODEL = 8, "strict-serializable"


def operations(number: int) -> Iterator[dict[str, Any]]:
    """Transactions of several sessions, whose beginnings and ends are mixed; each does its work at its end."""
    rng = Random(1)  # noqa: S311 - the same for each run
    lists, there = Lists("append", rng), dict[int, list[int]]()
    running: dict[int, list[list[Any]]] = {}
    begun = 0
    while begun < number or running:
        session = rng.choice(sorted(running)) if begun == number else rng.randrange(SESSIONS)
        if session not in running:
            begun += 1
            running[session] = lists.transaction()
            yield {"type": "invoke", "process": session, "value": running[session], "time": begun}
            continue
        done = []
        for what, key, element in running.pop(session):
            if what == "append":
                there.setdefault(key, []).append(element)
            done.append([what, key, element if what == "append" else list(there.get(key, []))])
        lists.commit(done)
        yield {"type": "ok", "process": session, "value": done, "time": begun}


def main() -> None:
    number = int(sys.argv[1]) if len(sys.argv) > 1 else 100_000
    with tempfile.NamedTemporaryFile("w", suffix=".jsonl") as file:
        file.writelines(json.dumps(one) + "\n" for one in operations(number))
        file.flush()
        began = time.process_time()
        found = Judge(read_history(Path(file.name))).check(MODEL)
        took = time.process_time() - began
    memory = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1000
    assert not found, found
    print(f"{number:,} transactions, {MODEL}: {took:.1f} s of a processor, {memory:.0f} MB")


if __name__ == "__main__":
    main()
