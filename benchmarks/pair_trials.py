"""Random faults on synchronous pairs: ``sudo .venv/bin/python benchmarks/pair_trials.py --out DIR``.

Each pair has one writer at its VIP, and one at each node's own address. A third of the trials have two overlapping
faults. After every trial, the primary must have every commit that any of the three writers saw acknowledged, so no
two nodes have acknowledged different histories. After a single fault, the pair must acknowledge commits by itself,
both while the fault lasts and after it has ended. A wait or a loss leaves journals in ``DIR/seed-N/evidence``.

A run goes on with what ``--out`` has, and ends after the current trial if the file ``DIR/seed-N/stop`` exists. Each
seed has its own lab, so several seeds can run at once; ``--trials 0`` adds their results up.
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

from tuchanka.api.call import Call
from tuchanka.api.opening import lock_lab
from tuchanka.base.errors import DeadlineExceeded, MachineError, TuchankaError
from tuchanka.base.waiting import together, truth, wait_until
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.cluster.health import list_problems
from tuchanka.machines.base import Cut, make_ready
from tuchanka.manage.operations.up import bring_up
from tuchanka.measure.events.kinds import TransactionsJudged
from tuchanka.measure.transactions.work import Wanted
from tuchanka.node.common.files import MAY_START
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.topology.types import Cluster
from tuchanka.trials.campaign.evidence import keep_evidence
from tuchanka.trials.campaign.history import History
from tuchanka.trials.campaign.pinned import Writer, write_to
from tuchanka.trials.campaign.transacting import transacting
from tuchanka.trials.faults.network import both_ways, one_way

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
rejoin = "manual"
nodes.pair{n}a = {{ address = "192.168.98.{n}1", site = "dc1" }}
nodes.pair{n}b = {{ address = "192.168.98.{n}2", site = "dc2" }}

[clusters.pair{n}.instances.db{n}]
port = 5432
home = "pair{n}a"
primary_vip = {{ name = "db{n}", address = "192.168.98.{n}3" }}
synchronous = {{ max_wait = "0s", crash_failover = false }}
failover_slots = false
settings = {{ max_connections = 400 }}
"""
VIP_RATE, PINNED_RATE = 15.0, 3.0
SINGLE, DOUBLE, BLACKOUT = "one fault", "two overlapping faults", "blackout"
SERVES_S = 2.0
SINGLE_FAULT_S = 60.0
"""A slow recovery is a long outage; only after this time does a pair count as left without a primary."""
WORKLOAD = Wanted("append", 20, "serializable")
START = ["sh", "-c", f"install -D /dev/null {MAY_START}; systemctl start corosync corosync-qdevice pacemaker"]
"""Starts the stack also on a lone node, so that only the keeper protects the commits."""
CHECKPOINTER = 'kill -{} $(pgrep -P "$(head -n 1 {}/postmaster.pid)" -f checkpointer)'


@dataclass
class Result:
    """One trial. ``waited`` says why there was no service before the repair, ``failed`` why the trial broke off."""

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
    primary: str = ""
    evidence: str = ""

    @property
    def kind(self) -> str:
        """A blackout takes both nodes and the witness, so it is no single fault."""
        if len(self.faults) > 1:
            return DOUBLE
        return BLACKOUT if any(fault.startswith(BLACKOUT) for fault in self.faults) else SINGLE

    @property
    def is_stranded(self) -> bool:
        """Whether a single fault left the pair without a primary that acknowledges commits."""
        return self.kind == SINGLE and bool(self.waited)

    @property
    def is_bad(self) -> bool:
        return bool(self.lost or self.failed or self.anomalies or self.is_stranded)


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

    async def cut_to_primary(self) -> None:
        self.result.faults.append("packets from the standby to the primary")
        await self.cut(one_way([self.standby], [self.primary]))

    async def cut_to_standby(self) -> None:
        self.result.faults.append("packets from the primary to the standby")
        await self.cut(one_way([self.primary], [self.standby]))

    async def deafen(self) -> None:
        node, peer = self.choose("packets from peer and witness")
        await self.cut(one_way([peer, "witness"], [node]))

    async def mute(self) -> None:
        node, peer = self.choose("packets to peer and witness")
        await self.cut(one_way([node], [peer, "witness"]))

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
    "cut_to_primary",
    "cut_to_standby",
    "deafen",
    "mute",
    "isolate",
    "isolate",
    "pause",
    "pause",
    "cut_replication",
)
WEAKNESSES = ("witness", "dead_watchdog", "checkpointer", "keeper")


def draw_faults(random: Random, seed: int, number: int) -> tuple[str, ...]:
    """Return the faults of a trial: every third has two. The others are dealt from a shuffled deck."""
    if number % 3 == 0:
        return random.choice((*WEAKNESSES, *WEAKNESSES, *LOSSES)), random.choice(LOSSES)
    deck = [*LOSSES, *LOSSES, *WEAKNESSES, BLACKOUT, BLACKOUT]
    turn, place = divmod(number - number // 3 - 1, len(deck))
    Random(f"{seed} deck {turn}").shuffle(deck)  # noqa: S311 - repeatable
    return (deck[place],)


async def wait_for_service(trial: Trial, writer: Writer, *, after_s: float) -> None:
    """Wait until commits are acknowledged steadily, but at least ``after_s``; note in the result if they are not."""
    settled = time.monotonic() + after_s

    def serves() -> bool:
        times, now = [*writer.acknowledged.values()][-int(VIP_RATE) :], time.monotonic()
        return now > settled and len(times) == int(VIP_RATE) and times[0] > now - SERVES_S

    deadline_s = SINGLE_FAULT_S if trial.result.kind == SINGLE else 14 * trial.scale
    try:
        await wait_until(truth(serves), deadline_s=deadline_s, what="the service")
    except DeadlineExceeded:
        trial.result.waited = await describe_wait(trial.lab, trial.cluster)


async def count_lost(writers: list[Writer]) -> int:
    return sum(await together(*(writer.count_lost() for writer in writers)))


async def judge_and_undo(trial: Trial, writers: list[Writer], since: float, folder: Path) -> None:
    """Judge what the pair does by itself, and end the faults. No machine is switched on, and nothing is repaired."""
    result, timing = trial.result, timing_of(trial.lab.topology, trial.cluster)
    # A primary that is doomed may serve until its watchdog fires.
    last_reset_s = (timing.token_ms + timing.consensus_ms + timing.decision_ms + timing.reset_ms) / 1000
    after_s = last_reset_s + SERVES_S if result.kind == SINGLE else 2.5 * trial.scale
    await wait_for_service(trial, writers[0], after_s=after_s)
    times = [since, *(t for t in writers[0].acknowledged.values() if t > since), time.monotonic()]
    result.outage_s = round(max(b - a for a, b in pairwise(times)), 1)
    if result.waited:
        await keep_evidence(trial.lab, trial.cluster, folder, result.number, "during-fault")
    for undo in trial.undo:
        await undo()
    if result.kind == SINGLE and not result.waited:
        await wait_for_service(trial, writers[0], after_s=SERVES_S if trial.undo else 0)
        result.lost = 0 if result.is_stranded else await count_lost(writers)
        if result.is_bad:
            await keep_evidence(trial.lab, trial.cluster, folder, result.number, "before-repair")


async def describe_wait(lab: Lab, cluster: Cluster) -> str:
    state = await stack_of(cluster).observe(lab, cluster)
    pair = state.instances[0].pair
    return (
        pair.says
        if state.running and pair
        else next((problem.text for problem in list_problems(state, cluster)), "the cluster is healthy")
    )


async def run_trial(
    trial: Trial, faults: tuple[str, ...], writers: list[Writer], history: History, *, with_workload: bool
) -> None:
    lab, cluster, result = trial.lab, trial.cluster, trial.result
    instance, before = cluster.instances[0], sum(len(writer.acknowledged) for writer in writers)
    async with AsyncExitStack() as stack:
        if with_workload:
            await stack.enter_async_context(
                transacting(lab, cluster, instance, WORKLOAD, result.number, history, keeps_all=True)
            )
            await asyncio.sleep(1)
        since = time.monotonic()
        for index, fault in enumerate(faults):
            await asyncio.sleep(index * trial.random.uniform(0, 2.5 * trial.scale))
            await getattr(trial, fault)()
        await judge_and_undo(trial, writers, since, history.folder)
        await bring_up(lab, cluster, Silent())
    result.failover = (await stack_of(cluster).read_roles(lab, cluster, instance))[trial.primary] != "primary"
    result.lost = max(result.lost, await count_lost(writers))
    result.acknowledged = sum(len(writer.acknowledged) for writer in writers) - before
    for event in history.events if with_workload else ():
        if isinstance(event, TransactionsJudged) and event.trial == result.number:
            result.transactions, result.lost = event.transactions, result.lost + event.lost
            result.anomalies = [anomaly["name"] for anomaly in event.anomalies] + [event.problem] * bool(
                event.problem
            )


def read_results(out: Path) -> list[Result]:
    return [Result(**json.loads(line)) for file in sorted(out.glob("*/trials.jsonl")) for line in file.open()]


async def try_pair(
    lab: Lab, cluster: Cluster, numbers: list[int], wanted: argparse.Namespace, history: History
) -> None:
    """Run trials on one pair until none is left, or until a commit is lost or the pair can't be repaired."""
    instance, stack = cluster.instances[0], stack_of(cluster)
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
            faults = wanted.fault or draw_faults(random, wanted.seed, number)
            judged = sum(bool(done.transactions and done.failover) for done in read_results(wanted.out))
            with_workload = judged < wanted.workloads and {*faults} & {"power", "unlink", "isolate"}
            result.primary, began = primary, time.monotonic()
            try:
                await run_trial(trial, tuple(faults), writers, history, with_workload=bool(with_workload))
            except TuchankaError as error:
                result.failed = str(error)
            result.seconds = round(time.monotonic() - began)
            if result.is_bad:
                result.evidence = str(history.folder / await keep_evidence(lab, cluster, history.folder, number))
            with (history.folder / "trials.jsonl").open("a", encoding="utf-8") as file:
                file.write(json.dumps(asdict(result)) + "\n")
            print(time.strftime("%T"), {key: value for key, value in asdict(result).items() if value}, flush=True)
            if result.lost or result.failed or result.anomalies:
                return


def summarize(results: list[Result]) -> dict[str, dict[str, str]]:
    """Return the counts for each kind of trial."""
    groups = {kind: [done for done in results if done.kind == kind] for kind in (SINGLE, DOUBLE, BLACKOUT)}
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
    pairs = (PAIR.format(n=n, fence=str(n % 2 == wanted.seed % 2).lower()) for n in range(1, wanted.pairs + 1))
    (folder / "topology.toml").write_text(
        TOP.format(name=f"pairs{wanted.seed}", profile=wanted.profile) + "".join(pairs)
    )
    lab = [str(COMMAND), "--lab", str(folder / "lab")]
    done = {json.loads(line)["number"] for file in folder.glob("trials.jsonl") for line in file.open()}
    numbers = [number for number in range(1, wanted.trials + 1) if number not in done]
    (folder / "stop").unlink(missing_ok=True)

    def destroy_lab() -> None:
        if (folder / "lab/lab.json").exists():
            subprocess.run([*lab, "destroy", "--yes"], check=True)

    try:
        while numbers and not (folder / "stop").exists():
            destroy_lab()  # a killed run leaves its faults behind, and a bad trial a broken pair
            subprocess.run([*lab, "--topology", str(folder / "topology.toml"), "up"], check=True)
            with lock_lab(Call(lab=folder / "lab")) as opened, History(folder / "history.jsonl") as history:
                workers = (try_pair(opened, pair, numbers, wanted, history) for pair in opened.topology.clusters)
                asyncio.run(together(*workers))
            if wanted.keep:
                break
    finally:
        if not wanted.keep:
            destroy_lab()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--out", type=lambda text: Path(text).resolve(), required=True)
    parser.add_argument("--trials", type=int, default=100, help="for this seed; 0 only shows the results")
    parser.add_argument("--seed", type=int, default=1, help="the first pair has the commit fence if this is odd")
    parser.add_argument("--profile", choices=("fast", "steady"), default="steady")
    parser.add_argument(
        "--pairs", type=int, default=1, help="side by side, with and without the commit fence in turn"
    )
    parser.add_argument("--workloads", type=int, default=20, help="failovers with serializable transactions")
    parser.add_argument("--fault", action="append", choices=sorted({*LOSSES, *WEAKNESSES, "blackout"}))
    parser.add_argument("--keep", action="store_true", help="leave the lab running, and don't replace a broken lab")
    wanted = parser.parse_args()
    if wanted.trials:
        run_trials(wanted)
    results = read_results(wanted.out)
    for done in (done for done in results if done.waited or done.is_bad):
        print(f"{' + '.join(done.faults)}: {done.failed or done.waited or f'{done.lost} lost'}", done.evidence)
    judged = [done for done in results if done.transactions and done.failover]
    anomalies = Counter(name for done in results for name in done.anomalies)
    print(f"{len(judged)} failovers with serializable transactions; anomalies: {dict(anomalies)}")
    print(json.dumps(summarize(results), indent=2))
    print(
        f"{len(results)} trials: {sum(done.lost for done in results)} commits lost, "
        f"{sum(done.is_stranded for done in results)} single faults left no primary, "
        f"{sum(bool(done.failed) for done in results)} trials broke off before their last count of commits"
    )
    return int(not results or any(done.is_bad for done in results))


if __name__ == "__main__":
    sys.exit(main())
