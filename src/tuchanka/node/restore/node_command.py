"""The ``restore`` of a node: makes it a standby again, by the rules of ``tuchanka restore``.

This module and all that it imports are installed on the nodes, and run there with their Python and nothing else. What
is decided, and what is done to the data, is the same code; only who is asked, and by which way, differs.
"""

import argparse
import asyncio
import os
import sys
import time
from collections.abc import Callable, Collection, Sequence
from pathlib import Path

from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError, TuchankaError
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import wait_until
from tuchanka.node.postgres import replicator, trial_start
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.long_work import Meter, wait_for_servers
from tuchanka.node.postgres.recover import recover
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.postgres.work_state import thin_out
from tuchanka.node.postgres.work_unit import limit_rate, parse_rate
from tuchanka.node.restore import attempts as able
from tuchanka.node.restore import on_boot
from tuchanka.node.restore.attempts import (
    METHODS,
    Standby,
    StreamingWatch,
    Tried,
    carry_out_steps,
    change_data,
    copy_data,
)
from tuchanka.node.restore.copy_facts import look_at_copy
from tuchanka.node.restore.node_state import (
    NO_SERVER,
    Here,
    KeptInstance,
    NodeSettings,
    find_primary,
    look_at_instance,
    look_here,
    read_settings,
)
from tuchanka.node.restore.plan import Action, RestoreStep, Seen, make_plan

SETTINGS = "/etc/tuchanka/restore.json"
START_S = 90.0
STREAMS_S = 120.0
SERVED_S, BEGUN_S = 30.0, 600.0
# What follows all else, in this order: the cluster can be told something only when it runs here again.
LAST: tuple[frozenset[Action], ...] = (
    frozenset({"start-cluster"}),
    frozenset({"forget-score", "clean-up"}),
    frozenset({"drop-old"}),
)
Say = Callable[[str], None]


def in_order(steps: tuple[RestoreStep, ...]) -> tuple[RestoreStep, ...]:
    """Return the steps as a node can do them: from outside, the cluster can be told before it was started here."""

    def place(step: RestoreStep) -> int:
        return next((place for place, actions in enumerate(LAST, 1) if step.action in actions), 0)

    return tuple(sorted(steps, key=place))


async def plan(
    machine: Runner, settings: NodeSettings, names: Sequence[str], *, force: bool, tried: Tried | None = None
) -> tuple[RestoreStep, ...]:
    """Look at the node and the primaries and return the steps; nothing is changed.

    Raises:
        RestoreRefused, DeploymentError: see ``make_plan``.
    """
    chosen = [settings.instance(name) for name in names]
    if attaching := await able.plan_attaching(machine, (kept.paths for kept in chosen)):
        return attaching
    await replicator.has_password(machine)
    here = await look_here(machine, settings)
    seen = tuple([await look_at_instance(machine, settings, kept, here, tried or {}) for kept in chosen])
    for one, kept in zip(seen, chosen, strict=True):
        if one.primary is None and not one.streaming:
            await able.must_be_known(machine, kept.port, kept.name, kept.others)
    steps = make_plan(
        seen,
        settings.node,
        force=force,
        quorum_without=here.quorum.spares(1 if here.stack_running else 0),
        primaries=here.primaries,
        given_up=here.failed,
        mode=here.mode,
    )
    for one, kept in zip(seen, chosen, strict=True):
        await _must_be_able(machine, kept, one, steps, here.failed)
    return in_order(steps)


async def _must_be_able(
    machine: Runner, kept: KeptInstance, seen: Seen, steps: tuple[RestoreStep, ...], given_up: Collection[str]
) -> None:
    """Find what no restart and no copy would change, as far as a node can.

    Raises:
        DeploymentError: the copy could not follow its primary, or not start.
    """
    actions = {step.action for step in steps if step.instance == kept.name and step.action in METHODS}
    if not actions or seen.primary is None:
        return
    await able.must_log_in(machine, kept.port, kept.name, able.Source(seen.primary, kept.others[seen.primary]))
    if any(able.wants_trial(action, kept.name, given_up) for action in actions):
        await able.must_start(machine, kept.paths)


async def restore(
    machine: Runner, settings: NodeSettings, names: Sequence[str], say: Say, *, force: bool, dry_run: bool
) -> None:
    """Plan, and do it unless it is a dry run; ``say`` is told each step.

    Raises:
        TuchankaError: it was refused, or failed.
    """
    steps = await plan(machine, settings, names, force=force)
    if not steps:
        say(f"{settings.node}: nothing to do, all its standbys are streaming")
    elif dry_run:
        for number, step in enumerate(steps, 1):
            say(f"{number}. {step.text}")
    else:
        restored = {step.instance: None for step in steps if step.instance}
        await Restore(machine, settings, tuple(names), say, force=force).carry_out(steps)
        for name in restored:
            say(f"{name}: streams")


async def start_after_boot(machine: Runner, settings: NodeSettings, say: Say) -> None:
    """Begin together with the other nodes, or join them where they serve already.

    Raises:
        TuchankaError: that may go better a little later, or an administrator has to decide.
    """
    await on_boot.stop_showing(machine, settings)
    if not await on_boot.started(machine) and await on_boot.may_start_alone(machine, settings):
        say("starting the cluster, because this node was running alone and has every acknowledged commit")
        await _recover_and_start(machine, settings)
    if await on_boot.started(machine) or (begun := await on_boot.begin_together(machine, settings, say)) == "begun":
        return
    await on_boot.stop_showing(machine, settings)
    if await on_boot.started(machine):
        return
    # A failover may be under way; and who is behind has nothing that the others could wait for.
    deadline_s = SERVED_S if begun == "runs" else BEGUN_S
    names = [kept.name for kept in settings.instances]

    async def served() -> bool:
        return all([await find_primary(machine, settings, kept) for kept in settings.instances])

    try:
        await wait_until(served, deadline_s=deadline_s, interval_s=1, what=f"a primary in {settings.cluster}")
    except DeadlineExceeded:
        if begun == "behind":
            raise
        say("joining the cluster, which has no primary and may be waiting for this node's data")
        await _recover_and_start(machine, settings)
        return
    steps = await plan(machine, settings, names, force=False)
    for step in steps:
        if step.action in {*METHODS, "attach"} - {"restart"}:
            say(f"{step.text}: an administrator must decide this; run 'restore' on this node")
            return
    await Join(machine, settings, tuple(names), say, force=False).carry_out(steps)


async def _recover_and_start(machine: Runner, settings: NodeSettings) -> None:
    """Start the cluster here while no node has a primary: the resource agents decide which copy is promoted."""
    for kept in settings.instances:
        if (data := (await look_at_copy(machine, kept.paths)).data) and data.crashed:
            await recover(machine, kept.paths)
    await on_boot.start(machine, settings)


class Restore:
    """Does the steps of a plan on the node itself."""

    def __init__(
        self, machine: Runner, settings: NodeSettings, names: tuple[str, ...], say: Say, *, force: bool
    ) -> None:
        self.machine = machine
        self.settings = settings
        self.names = names
        self.say = say
        self.note = thin_out(say)
        self.force = force

    async def carry_out(self, steps: tuple[RestoreStep, ...]) -> None:
        """Do the steps; see ``carry_out_steps``."""
        node = self.settings.node
        await carry_out_steps(
            steps,
            node,
            do=self._do,
            streams=self._streams,
            plan_again=self._plan_again,
            last_words=lambda name: trial_start.last_words(self.machine, self.settings.instance(name).paths),
        )

    async def _plan_again(self, tried: Tried) -> tuple[RestoreStep, ...]:
        return await plan(self.machine, self.settings, self.names, force=self.force, tried=tried)

    async def _do(self, step: RestoreStep) -> None:
        self.say(step.text)
        match step.action:
            case "stop-cluster":
                data = [kept.paths.data for kept in self.settings.instances]
                for service in reversed(self.settings.services):
                    stop = ["systemctl", "stop", service]
                    await wait_for_servers(self.machine, stop, data, what=f"the stop of {service}")
            case "start-cluster":
                await self._start()
            case "forget-score":
                # PAF stores its scores until they are deleted; a stale one could win an election.
                score = ["--lifetime=forever", "--node", self.settings.node, "--name", f"master-{step.instance}"]
                await self._tell(["crm_attribute", *score, "--delete"], f"a cluster on {self.settings.node}")
            case "clean-up":
                resource = ["--resource", step.instance, "--node", self.settings.node]
                await self._tell(["crm_resource", "--cleanup", *resource], f"cleaning up {step.instance}")
            case "base-backup":
                await self._copy(step.instance)
            case "drop-old":
                if missing := await self._streams((step.instance,)):
                    raise DeploymentError(
                        f"{missing[0]} does not stream",
                        where=self.settings.node,
                        hint="the old data is kept; restore again later",
                    )
                await change_data(self.machine, self.settings.instance(step.instance).paths, step)
            case _:
                await change_data(self.machine, self.settings.instance(step.instance).paths, step, self.note)

    async def _start(self) -> None:
        await self.machine.run(["systemctl", "start", *self.settings.services], timeout=START_S)

    async def _tell(self, command: list[str], what: str) -> None:
        """Tell the cluster, as soon as it listens here; a Pacemaker that has ended itself is started again."""

        async def told() -> bool:
            try:
                await self._start()
                await self.machine.run(command)
            except (CommandFailed, DeadlineExceeded):
                return False
            return True

        await wait_until(told, deadline_s=START_S, interval_s=1, what=what, hint="run 'mon' for details")

    async def _copy(self, name: str) -> None:
        kept = self.settings.instance(name)
        primary = await find_primary(self.machine, self.settings, kept)
        if primary is None:
            raise DeploymentError(
                f"{name} has no primary any more", where=self.settings.cluster, hint="run 'mon' for the cause"
            )
        try:
            await copy_data(self.machine, kept.paths, primary=kept.others[primary], port=kept.port, note=self.note)
        except CommandFailed as error:
            if file := able.of_the_primary(error.output):
                raise able.unreadable(primary, name, file) from error
            raise

    async def _streams(self, names: tuple[str, ...]) -> list[str]:
        """Wait until the copies stream or it is clear that they won't; return those that don't."""
        watch = StreamingWatch(waiting=list(names))
        starting = Meter(self.machine, servers=[self.settings.instance(name).paths.data for name in names])

        def find_backlog() -> dict[str, int]:
            replayed = {name: -lsn(position) for name, position in watch.positions.items() if position}
            return {**starting.remaining, **{name: left for name, left in replayed.items() if name in watch.waiting}}

        async def settled() -> bool:
            await starting.measure()
            here = await look_here(self.machine, self.settings)
            if not here.stack_running:
                await self._start()
            watch.look(time.monotonic(), {name: _standby(here, name) for name in names})
            return bool(watch.hopeless) or not watch.waiting

        try:
            await wait_until(settled, deadline_s=STREAMS_S, interval_s=0.5, what="streaming", remaining=find_backlog)
        except DeadlineExceeded:
            return watch.waiting
        return watch.hopeless


class Join(Restore):
    """Restarts, and nothing else: what else there is would replace data."""

    async def _plan_again(self, tried: Tried) -> tuple[RestoreStep, ...]:
        names = ", ".join(tried)
        raise DeploymentError(
            f"{names} does not stream", where=self.settings.node, hint="run 'restore' on this node to copy the data"
        )


def _standby(here: Here, name: str) -> Standby:
    server = here.servers.get(name, NO_SERVER)
    return Standby(server.streams, server.in_recovery is not None, name in here.failed, server.position)


def arguments(settings: NodeSettings, words: Sequence[str] | None) -> argparse.Namespace:
    """Read the command line; a wrong one ends the program with status 2."""
    parser = argparse.ArgumentParser(
        prog="restore",
        description=(
            f"Rejoins {settings.node} to {settings.cluster} as a standby; "
            "standbys that are streaming are not changed."
        ),
        epilog="Exit status: 0 success or nothing to do, 2 invalid usage, 3 the restore was refused or failed.",
    )
    parser.add_argument("--dry-run", action="store_true", help="only show the steps and their reasons")
    parser.add_argument(
        "--force",
        action="store_true",
        help=(
            "proceed even if the node may have the only copy of some data, or the required disk space is unknown; "
            "a primary is never overwritten"
        ),
    )
    parser.add_argument(
        "--max-rate", metavar="RATE", help="limit a base backup to this rate in bytes per second, such as 50MB"
    )
    parser.add_argument(
        "--on-boot", action="store_true", help="start or rejoin the cluster after a boot; used by start_on_boot"
    )
    parser.add_argument(
        "instances", nargs="*", metavar="INSTANCE", help=", ".join(kept.name for kept in settings.instances)
    )
    return parser.parse_args(words)


def main(words: Sequence[str] | None = None, settings_file: str = SETTINGS) -> int:
    """Run the command and return its exit status."""
    try:
        settings = _settings(settings_file)
        read = arguments(settings, words)
        names = [settings.instance(name).name for name in read.instances]
        if os.geteuid() != 0:
            raise DeploymentError("restoring needs root", where=settings.node, hint="repeat the command with sudo")
        machine = ThisMachine(settings.node)
        if read.on_boot:
            asyncio.run(start_after_boot(machine, settings, _say))
            return 0
        names = names or [kept.name for kept in settings.instances]
        with limit_rate(None if read.max_rate is None else parse_rate(read.max_rate)):
            asyncio.run(restore(machine, settings, names, _say, force=read.force, dry_run=read.dry_run))
    except TuchankaError as error:
        sys.stderr.write(f"restore: error: {error}\n")
        return error.exit_status
    return 0


def _settings(path: str) -> NodeSettings:
    try:
        return read_settings(Path(path).read_text(encoding="utf-8"))
    except OSError as error:
        raise DeploymentError(
            f"{path} can't be read: {error.strerror}", hint="run 'tuchanka apply' to install the file"
        ) from error


def _say(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()
