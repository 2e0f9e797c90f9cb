"""Runs the schedules of a range of seeds, and counts their outcomes. A violation ends the run with its events."""

import argparse
import sys
from collections import Counter

from tests.stacks.pacemaker.states.schedules import run_schedules

parser = argparse.ArgumentParser(prog=f"python -m {__package__}", description=__doc__)
parser.add_argument("--seed", type=int, default=0, help="the first seed (default: 0)")
parser.add_argument("--schedules", type=int, default=100_000, help="the number of seeds (default: 100000)")
arguments = parser.parse_args()
outcomes = Counter(run_schedules(range(arguments.seed, arguments.seed + arguments.schedules)))
sys.stdout.write("".join(f"{number:7} {outcome}\n" for outcome, number in outcomes.most_common()))
