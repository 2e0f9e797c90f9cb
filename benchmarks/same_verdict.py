"""Do twenty runs of ``tuchanka try`` give one client the same verdict?

    .venv/bin/python benchmarks/same_verdict.py                 # a worker that exits if its second statement fails
    .venv/bin/python benchmarks/same_verdict.py --bug none      # a correct worker

Run it on a quiet host and on a busy host. The exit status is 1 if any run has an unexpected verdict or reason.
"""

import argparse
import os
import shlex
import subprocess
import sys
import tempfile
import time
from pathlib import Path

TUCHANKA = Path(sys.executable).with_name("tuchanka")
WORKER = Path(__file__).absolute().parents[1] / "tests" / "trials" / "pair" / "worker.py"
BROKE = "FAIL: the application never came back after a connection broke"
VERDICTS = {
    "exit-at-update": f"{BROKE} inside a transaction (UPDATE",
    "leak-at-commit": f"{BROKE} at COMMIT",
    "none": "PASS",
}


def run_try(bug: str) -> str:
    """Return the last line of one run."""
    client = shlex.join([sys.executable, str(WORKER), bug])
    with tempfile.TemporaryDirectory() as directory:
        argv = [str(TUCHANKA), "try", "--client", client, "--keys", "SELECT id FROM orders"]
        done = subprocess.run(argv, cwd=directory, capture_output=True, text=True, check=False)
    return (done.stdout + done.stderr).splitlines()[-1]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bug", choices=VERDICTS, default="exit-at-update")
    parser.add_argument("--runs", type=int, default=20)
    wanted, began, right = parser.parse_args(), time.monotonic(), 0
    for number in range(1, wanted.runs + 1):
        verdict = run_try(wanted.bug)
        right += verdict.startswith(VERDICTS[wanted.bug])
        print(f"{number:2}  load {os.getloadavg()[0]:4.1f}  {verdict}", flush=True)
    print(f"{right} of {wanted.runs} runs had the expected verdict, in {time.monotonic() - began:.0f} s")
    sys.exit(right != wanted.runs)


if __name__ == "__main__":
    main()
