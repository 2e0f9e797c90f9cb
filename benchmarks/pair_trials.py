"""Random faults on synchronous pairs: ``sudo .venv/bin/python benchmarks/pair_trials.py --out DIR --trials 200``.

Each pair has one writer at its VIP, and one at each node's own address. A third of the trials have two overlapping
faults. After every trial, the primary must have every commit that any of the three writers saw acknowledged, so no
two nodes have acknowledged different histories. A run goes on with what ``--out`` has; runs with other seeds add up.
"""

import argparse
import asyncio
import json
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from dataclasses import asdict, dataclass, field
from functools import partial
from itertools import pairwise
from pathlib import Path
from random import Random

from results import record

from tuchanka.api.call import Call
from tuchanka.api.opening import lock_lab
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.errors import DeadlineExceeded, MachineError, TuchankaError
from tuchanka.machines.base import Cut, make_ready
from tuchanka.manage.operations.up import bring_up
from tuchanka.measure.events.kinds import TransactionsJudged
from tuchanka.measure.transactions.work import Wanted
from tuchanka.topology.types import Cluster
from tuchanka.trials.campaign.evidence import keep_evidence
from tuchanka.trials.campaign.history import History
from tuchanka.trials.campaign.pinned import Writer, write_to
from tuchanka.trials.campaign.transacting import transacting
from tuchanka.trials.faults.network import both_ways, one_way
from tuchanka.waiting import together, truth, wait_until

COMMAND = Path(sys.executable).with_name("tuchanka")
TOP = """\
name = "{name}"
profile = "{profile}"
network = {{ subnet = "192.168.98.0/24", host = "192.168.98.254" }}
sites = {{ dc1 = {{}}, dc2 = {{}}, dc3 = {{}} }}
witness = {{ name = "witness", address = "192.168.98.251", site = "dc3" }}
# Monitors take most of an idle pair's processor time, and play no part in these faults.
timing = {{ monitor_primary_s = 4, monitor_standby_s = 11, vip_monitor_s = 30 }}
"""
PAIR = """
[clusters.pair{n}]
witness = true
fencing.commit_fence = {fence}
nodes.pair{n}a = {{ address = "192.168.98.{n}1", site = "dc1" }}
nodes.pair{n}b = {{ address = "192.168.98.{n}2", site = "dc2" }}

[clusters.pair{n}.instances.db{n}]
port = 5432
home = "pair{n}a"
primary_vip = {{ name = "db{n}", address = "192.168.98.{n}3" }}
synchronous = {{ fallback = true }}
settings = {{ max_connections = 400 }}
"""
VIP_RATE, PINNED_RATE = 15.0, 3.0
WORKLOAD = Wanted("append", 20, "serializable")
START = ["systemctl", "start", "corosync", "corosync-qdevice", "pacemaker"]
CHECKPOINTER = 'kill -{} $(pgrep -P "$(head -n 1 {}/postmaster.pid)" -f checkpointer)'


@dataclass
class Result:
    """One trial. ``waited`` says why there was no service while the faults lasted, ``failed`` why ``up`` failed."""

    number: int
    pair: str
    faults: list[str] = field(default_factory=list)
    failover: bool = False
    outage_s: float = 0.0
    acknowledged: int = 0
    lost: int = 0
    waited: str = ""
    failed: str = ""
    transactions: int = 0
    anomalies: list[str] = field(default_factory=list)
    seconds: float = 0.0


@dataclass
class Trial:
    """The faults of one trial on one pair; ``undo`` takes them back. ``scale`` is 1 for the profile ``fast``."""

    lab: Lab
    cluster: Cluster
    primary: str
    standby: str
    random: Random
    result: Result
    scale: float
    undo: list[Callable[[], Awaitable[object]]] = field(default_factory=list)

    def choose(self, fault: str) -> tuple[str, str]:
        """Draw the node that a fault hits, note both, and return that node and its peer."""
        hits_primary = self.random.random() < 0.6
        self.result.faults.append(f"{fault} of the {'primary' if hits_primary else 'standby'}")
        return (self.primary, self.standby) if hits_primary else (self.standby, self.primary)

    async def run(self, node: str, script: str) -> None:
        """Run a command on a node, unless an earlier fault has taken the node away."""
        with suppress(MachineError, DeadlineExceeded):
            await self.lab.machine(node).run(["sh", "-c", script], timeout=5, check=False)

    async def cut(self, cuts: tuple[Cut, ...]) -> None:
        name, network = f"cut{len(self.undo)}.{self.primary}.{self.cluster.name}", self.lab.provider.network
        self.undo.append(partial(network.unblock, name))
        await network.block(name, cuts)

    async def power(self) -> None:
        await self.lab.machine(self.choose("power loss")[0]).power_off()

    async def unlink(self) -> None:
        machine = self.lab.machine(self.choose("cable")[0])
        self.undo.append(partial(machine.link, up=True))
        await machine.link(up=False)

    async def split(self) -> None:
        self.result.faults.append("link between the nodes")
        await self.cut(both_ways([self.primary], [self.standby]))

    async def split_one_way(self) -> None:
        node, peer = self.choose("packets to the peer")
        await self.cut(one_way([node], [peer]))

    async def isolate(self) -> None:
        """Clients still reach the node."""
        node, peer = self.choose("links to peer and witness")
        await self.cut(both_ways([node], [peer, "witness"]))

    async def cut_replication(self) -> None:
        self.result.faults.append("replication")
        await self.cut(
            tuple(
                Cut(cut.source, cut.destination, tcp_port=5432) for cut in both_ways([self.primary], [self.standby])
            )
        )

    async def witness(self) -> None:
        nodes = (
            [self.choose("link to the witness")[0]] if self.random.random() < 0.5 else [self.primary, self.standby]
        )
        self.result.faults += ["witness"] * (len(nodes) - 1)
        await self.cut(both_ways(nodes, ["witness"]))

    async def pause(self) -> None:
        """From half to three times of what Corosync tolerates."""
        seconds = self.scale * self.random.uniform(0.45, 2.7)
        machine = self.lab.machine(self.choose(f"pause for {seconds:.1f} s")[0])

        async def pause_and_resume() -> None:
            with suppress(MachineError):  # the machine is off, or its watchdog has reset it
                await machine.pause()
                await asyncio.sleep(seconds)
                await machine.resume()

        task = asyncio.create_task(pause_and_resume())
        self.undo.insert(0, lambda: task)

    async def dead_watchdog(self) -> None:
        machine = self.lab.machine(self.choose("watchdog")[0])
        self.undo.append(machine.enable_watchdog)
        await machine.disable_watchdog()

    async def checkpointer(self) -> None:
        node, data = self.choose("stopped checkpointer")[0], self.cluster.instances[0].paths.data
        self.undo.append(partial(self.run, node, CHECKPOINTER.format("CONT", data)))
        await self.run(node, CHECKPOINTER.format("STOP", data))

    async def keeper(self) -> None:
        how, verb = self.random.choice([("killed", "kill -s KILL"), ("hung", "kill -s STOP"), ("stopped", "stop")])
        node, unit = self.choose(f"{how} keeper")[0], f"pair-keeper@{self.cluster.instances[0].name}"
        self.undo.append(partial(self.run, node, f"systemctl is-active corosync && systemctl restart {unit}"))
        self.undo.insert(0, partial(self.run, node, f"systemctl kill -s CONT {unit}"))
        await self.run(node, f"systemctl {verb} {unit}")

    async def blackout(self) -> None:
        """The nodes and the witness return in any order; an administrator starts the cluster with systemctl."""
        nodes = [self.primary, self.standby]
        names = dict(zip((*nodes, "witness"), ("primary", "standby", "witness"), strict=True))
        first = self.random.choice([None, *nodes])
        order = self.random.sample([*names], 3)
        lost = f"after the loss of the {names[first]}, " if first else ""
        self.result.faults.append(f"blackout, {lost}returning as {', '.join(names[name] for name in order)}")
        if first:
            await self.lab.machine(first).power_off()
            await asyncio.sleep(7 * self.scale)
        await together(*(self.lab.machine(node).power_off() for node in nodes))
        await self.cut(both_ways(nodes, ["witness"]))
        reconnect = self.undo[-1]
        for name in order:
            if name == "witness":
                await reconnect()
            else:
                await make_ready(self.lab.machine(name))
                await self.lab.machine(name).run(START, check=False)
            await asyncio.sleep(0 if name == order[-1] else 5 * self.scale)


LOSSES = (
    "power",
    "power",
    "unlink",
    "split",
    "split_one_way",
    "isolate",
    "isolate",
    "pause",
    "pause",
    "cut_replication",
)
WEAKNESSES = ("witness", "dead_watchdog", "checkpointer", "keeper")


def draw_faults(random: Random, number: int) -> tuple[str, ...]:
    """Return the faults of a trial: every third has two."""
    if number % 3:
        return (random.choice((*LOSSES, *LOSSES, *WEAKNESSES, *["blackout"] * 4)),)
    return random.choice((*WEAKNESSES, *WEAKNESSES, *LOSSES)), random.choice(LOSSES)


async def wait_for_service(trial: Trial, writer: Writer, since: float) -> bool:
    """Say whether commits are acknowledged, and have been for two seconds, once the cluster has had time to react."""
    settled = time.monotonic() + 2.5 * trial.scale

    def serves() -> bool:
        times, now = [*writer.acknowledged.values()][-int(VIP_RATE) :], time.monotonic()
        return now > settled and len(times) == int(VIP_RATE) and times[0] > max(since, now - 2)

    try:
        return await wait_until(truth(serves), deadline_s=14 * trial.scale, what="the service")
    except DeadlineExceeded:
        return False


async def describe_wait(lab: Lab, cluster: Cluster) -> str:
    state = await lab.stack_of(cluster).observe(lab, cluster)
    pair = state.instances[0].pair
    return "the cluster runs on no node" if not state.running or pair is None else pair.says


async def run_trial(trial: Trial, faults: tuple[str, ...], writers: list[Writer], history: History | None) -> None:
    lab, cluster, result, began = trial.lab, trial.cluster, trial.result, time.monotonic()
    instance, before = cluster.instances[0], sum(len(writer.acknowledged) for writer in writers)
    async with AsyncExitStack() as stack:
        if history:
            await stack.enter_async_context(
                transacting(lab, cluster, instance, WORKLOAD, result.number, history, keeps_all=True)
            )
            await asyncio.sleep(1)
        since = time.monotonic()
        for index, fault in enumerate(faults):
            await asyncio.sleep(index * trial.random.uniform(0, 2.5 * trial.scale))
            await getattr(trial, fault)()
        if not await wait_for_service(trial, writers[0], since):
            result.waited = await describe_wait(lab, cluster)
        times = [since, *(t for t in writers[0].acknowledged.values() if t > since)]
        result.outage_s = round(max((b - a for a, b in pairwise(times)), default=0.0), 1)
        for undo in trial.undo:
            await undo()
        try:
            await bring_up(lab, cluster, Silent())
        except TuchankaError as error:
            result.failed = str(error)
            return
    result.failover = (await lab.stack_of(cluster).read_roles(lab, cluster, instance))[trial.primary] != "primary"
    result.lost = sum(await together(*(writer.count_lost() for writer in writers)))
    result.acknowledged = sum(len(writer.acknowledged) for writer in writers) - before
    for event in history.events if history else ():
        if isinstance(event, TransactionsJudged) and event.trial == result.number:
            result.transactions, result.lost = event.transactions, result.lost + event.lost
            result.anomalies = [anomaly["name"] for anomaly in event.anomalies] + [event.problem] * bool(
                event.problem
            )
    result.seconds = round(time.monotonic() - began)


def read_results(out: Path) -> list[Result]:
    return [Result(**json.loads(line)) for file in sorted(out.glob("*/trials.jsonl")) for line in file.open()]


async def try_pair(
    lab: Lab, cluster: Cluster, numbers: list[int], wanted: argparse.Namespace, history: History
) -> None:
    """Run trials on one pair until none is left, or until a commit is lost or the pair can't be repaired."""
    instance, stack = cluster.instances[0], lab.stack_of(cluster)
    await bring_up(lab, cluster, Silent())
    targets = {instance.primary_vip.address: VIP_RATE} | {node.address: PINNED_RATE for node in cluster.nodes}
    async with AsyncExitStack() as running:
        writers = [
            await running.enter_async_context(write_to(lab, cluster, instance, *target)) for target in targets.items()
        ]
        await wait_until(truth(lambda: bool(writers[0].acknowledged)), deadline_s=60, what="the first commit")
        while numbers and not (history.folder / "stop").exists():
            number = numbers.pop(0)
            random, result = Random(f"{wanted.seed} {number}"), Result(number, cluster.name)  # noqa: S311 - repeatable
            roles = await stack.read_roles(lab, cluster, instance)
            primary, standby = sorted(roles, key=lambda node: roles[node] != "primary")
            trial = Trial(lab, cluster, primary, standby, random, result, 1 if wanted.profile == "fast" else 2.2)
            faults = wanted.fault or draw_faults(random, number)
            judged = sum(bool(done.transactions and done.failover) for done in read_results(wanted.out))
            with_workload = judged < wanted.workloads and {*faults} & {"power", "unlink", "isolate"}
            await run_trial(trial, tuple(faults), writers, history if with_workload else None)
            with (history.folder / "trials.jsonl").open("a", encoding="utf-8") as file:
                file.write(json.dumps(asdict(result)) + "\n")
            print(time.strftime("%T"), {key: value for key, value in asdict(result).items() if value}, flush=True)
            if result.lost or result.failed or result.anomalies:
                print("evidence:", await keep_evidence(lab, cluster, history.folder, number), flush=True)
                return


def summarize(results: list[Result]) -> dict[str, dict[str, str]]:
    """Return the rows of the table in Figures."""
    groups = {"one fault": [done for done in results if len(done.faults) == 1]}
    groups["two overlapping faults"] = [done for done in results if len(done.faults) > 1]
    return {
        name: {
            "trials": str(len(group)),
            "failovers": str(sum(done.failover for done in group)),
            "waited for `tuchanka up`": str(sum(bool(done.waited) for done in group)),
            "needed a decision": str(sum(bool(done.failed) for done in group)),
            "commits acknowledged": str(sum(done.acknowledged for done in group)),
            "lost": str(sum(done.lost for done in group)),
        }
        for name, group in groups.items()
    }


def run_trials(wanted: argparse.Namespace) -> None:
    folder = wanted.out / f"seed-{wanted.seed}"
    folder.mkdir(parents=True, exist_ok=True)
    pairs = (PAIR.format(n=n, fence=str(n % 2 == 1).lower()) for n in range(1, wanted.pairs + 1))
    (folder / "topology.toml").write_text(
        TOP.format(name=f"pairs{wanted.seed}", profile=wanted.profile) + "".join(pairs)
    )
    lab = [str(COMMAND), "--lab", str(folder / "lab")]
    done = {json.loads(line)["number"] for file in folder.glob("trials.jsonl") for line in file.open()}
    numbers = [number for number in range(1, wanted.trials + 1) if number not in done]
    try:
        subprocess.run([*lab, "--topology", str(folder / "topology.toml"), "up"], check=True)
        with lock_lab(Call(lab=folder / "lab")) as opened, History(folder / "history.jsonl") as history:
            workers = (try_pair(opened, cluster, numbers, wanted, history) for cluster in opened.topology.clusters)
            asyncio.run(together(*workers))
    finally:
        if not wanted.keep:
            subprocess.run([*lab, "destroy", "--yes"], check=False)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--out", type=lambda text: Path(text).resolve(), required=True)
    parser.add_argument("--trials", type=int, default=200, help="0 only shows and records the results")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--profile", choices=("fast", "steady"), default="fast")
    parser.add_argument("--pairs", type=int, default=2, help="side by side; every second has no commit fence")
    parser.add_argument("--workloads", type=int, default=20, help="failovers with serializable transactions")
    parser.add_argument("--fault", action="append", choices=sorted({*LOSSES, *WEAKNESSES, "blackout"}))
    parser.add_argument("--keep", action="store_true", help="leave the lab running")
    wanted = parser.parse_args()
    if wanted.trials:
        run_trials(wanted)
    results = read_results(wanted.out)
    for done in (done for done in results if done.waited or done.failed):
        print(f"{' + '.join(done.faults)}: {done.failed or done.waited}")
    judged = [done for done in results if done.transactions and done.failover]
    anomalies = Counter(name for done in results for name in done.anomalies)
    print(f"{len(judged)} failovers with serializable transactions; anomalies: {dict(anomalies)}")
    print(json.dumps(summarize(results), indent=2))
    if not wanted.trials:
        record("pair trials", "benchmarks/pair_trials.py", summarize(results))
    return int(any(done.lost or done.failed or done.anomalies for done in results))


if __name__ == "__main__":
    sys.exit(main())
