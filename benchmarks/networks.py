"""What the loss of a network costs: ``sudo PYTHONPATH=. .venv/bin/python benchmarks/networks.py``.

The labs are examples/pair.toml with two networks, and then with one. A client commits through the VIP, and the
figure is the median of its longest waits. After a fault of the primary, it gives a connection up within a second;
otherwise it never does, so that only the cluster can end its session. The exit status is 1 if a goal is missed.
"""

import argparse
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import NamedTuple

from results import record, watch_host
from tests.real.client import DATABASE, client, make_database
from tests.real.lab import CLUSTER, RealLab, wait_for
from tests.real.pairs import EXAMPLE, start_pair
from tests.real.test_two_networks import add_client_network, inject, wait_until_whole

from tuchanka.topology.load import parse

REBOOT_S, OF_POWER_LOSS, RESOLUTION_S = 12, 1.5, 0.5
SWITCH, STANDBY = "reboot of the replication switch", "power loss of the standby"
CABLE, SILENCE = "primary's client cable is pulled", "primary's client network is silent"
POWER, PLAIN = "power loss of the primary", "power loss of the primary, with one network"


class Sample(NamedTuple):
    wait_s: float
    errors: int
    lost: int


def wait_for_commits(lab: RealLab, node: str) -> None:
    """Wait until the client commits on this node."""
    wait_for(lambda: lab.sql(node, "select pg_is_in_recovery()") == "f", "a primary", every=0.5)
    count = partial(lab.sql, node, "select count(*) from written", database=DATABASE)
    before = int(count())
    wait_for(lambda: int(count()) > before + 10, "new commits", every=0.5)


def reboot_switch(lab: RealLab, primary: str, _standby: str) -> str:
    with inject(lab, "replication-network-outage", CLUSTER):
        time.sleep(REBOOT_S)
    wait_until_whole(lab)
    return primary


def cut_clients(fault: str, lab: RealLab, primary: str, standby: str) -> str:
    with inject(lab, fault, primary):
        wait_for_commits(lab, standby)
    return standby


def cut_power(lab: RealLab, victim: str, survivor: str) -> str:
    lab.run("power-off", victim)
    wait_for_commits(lab, survivor)
    lab.run("power-on", victim)
    return survivor


Scenario = Callable[[RealLab, str, str], str]
"""Takes the primary and the standby, and returns the primary after the fault."""
SCENARIOS: dict[str, Scenario] = {
    SWITCH: reboot_switch,
    CABLE: partial(cut_clients, "unlink-client-network"),
    STANDBY: lambda lab, primary, standby: cut_power(lab, standby, primary),
    POWER: cut_power,
    SILENCE: partial(cut_clients, "cut-client-network"),
}


def measure_lab(text: str, scenarios: Mapping[str, Scenario], rounds: int) -> dict[str, list[Sample]]:
    samples: dict[str, list[Sample]] = {name: [] for name in scenarios}
    vip = str(parse(text, "pair.toml").clusters[0].instances[0].primary_vip.address)
    with tempfile.TemporaryDirectory() as folder, start_pair(text, Path(folder)) as lab:
        make_database(lab, lab.primary, "select")
        for name in [*scenarios] * rounds:
            wait_until_whole(lab)
            with client(lab, [vip], tcp_user_timeout=0 if name in {SWITCH, STANDBY} else 1000) as writer:
                lost = writer.lost(scenarios[name](lab, lab.primary, lab.standby), least=10)
            samples[name].append(Sample(writer.told["longest_s"], writer.told["refused"], len(lost)))
            print(f"{time.strftime('%T')} {name}: {samples[name][-1]}", flush=True)
    return samples


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    rounds = parser.parse_args().rounds
    samples = measure_lab(add_client_network(EXAMPLE), SCENARIOS, rounds)
    samples |= measure_lab(EXAMPLE, {PLAIN: cut_power}, rounds)
    waits = {name: statistics.median(sample.wait_s for sample in taken) for name, taken in samples.items()}
    handover_s, added_s = max(waits[CABLE], waits[SILENCE]), waits[POWER] - waits[PLAIN]
    goals = {
        "no commit is lost": not any(sample.lost for taken in samples.values() for sample in taken),
        "the switch's reboot ends no session": not any(sample.errors for sample in samples[SWITCH]),
        "it holds commits no longer than a lost standby": waits[SWITCH] <= waits[STANDBY],
        f"a handover costs at most {OF_POWER_LOSS} power losses": handover_s <= OF_POWER_LOSS * waits[POWER],
        f"a power loss costs no more than with one network, within {RESOLUTION_S} s": added_s <= RESOLUTION_S,
    }
    for goal, is_met in goals.items():
        print(f"{'met' if is_met else 'MISSED'}: {goal}")
    rows = {
        name: {
            "commits wait for": f"{waits[name]:.1f} s",
            "each": ", ".join(f"{sample.wait_s:.1f}" for sample in taken),
            "the session": "ends" if any(sample.errors for sample in taken) else "stays",
        }
        for name, taken in samples.items()
    }
    record("two networks", "benchmarks/networks.py", rows)
    return int(not all(goals.values()))


if __name__ == "__main__":
    watch_host()
    sys.exit(main())
