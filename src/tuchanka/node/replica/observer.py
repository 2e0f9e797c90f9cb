"""Collects the facts about a copy on a replica. A probe gives a known answer, or the round has a failure."""

import time
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from tuchanka.base.errors import TuchankaError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.archive.recovery import read_sound_backups
from tuchanka.node.common.text import read_text
from tuchanka.node.postgres import storage
from tuchanka.node.postgres.controldata import parse_controldata
from tuchanka.node.postgres.work_unit import find_work
from tuchanka.node.replica import files, server
from tuchanka.node.replica.decision import Data, ReplicaFacts, Request
from tuchanka.node.replica.rules import has_left
from tuchanka.node.replica.slots import is_streaming_confirmed
from tuchanka.node.restore.node_state import KeptInstance

REQUESTS: dict[str, Request] = {"restore": "restore", "force": "force"}


def is_present(path: str) -> bool:
    """Say whether a file exists. Unlike ``Path.exists``, raise ``OSError`` if the file system can't tell."""
    with suppress(FileNotFoundError):
        Path(path).lstat()
        return True
    return False


def classify_data(paths: InstancePaths) -> Data:
    """Return what the data directory holds; its disk has to be mounted."""
    if is_present(paths.rewinding):
        return "half-changed"
    names = {file.name for file in Path(paths.data).iterdir()} if is_present(paths.data) else set()
    if files.UNVERIFIED in names:
        return "unverified"
    if "standby.signal" in names:
        return "standby"
    return "other" if names else "empty"


def describe_error(error: TuchankaError | OSError) -> str:
    """Return an error as the reason in a report, which already names the replica."""
    return str(error).removeprefix(f"{error.where}: ") if isinstance(error, TuchankaError) else str(error)


@dataclass(frozen=True, slots=True)
class Observer:
    """Reads only the facts that the decision can need."""

    machine: Runner
    settings: files.ReplicaSettings
    kept: KeptInstance

    async def observe(self) -> ReplicaFacts:
        """Return the present state of the replica's server and data; a failed probe is returned as ``failure``."""
        try:
            return await self._add_standby_facts(await self._read_local_facts())
        except (TuchankaError, OSError) as error:
            return ReplicaFacts(self.kept.name, time.monotonic(), failure=describe_error(error))

    async def _read_local_facts(self) -> ReplicaFacts:
        """Return the state of the replica's server, data and pending requests; mount its disks if it is stopped."""
        machine, name, paths = self.machine, self.kept.name, self.kept.paths
        server_state = await server.observe_server(machine, self.kept)
        if not server_state.runs:
            await storage.run_as_root(machine, "mount", paths.storage)
        return ReplicaFacts(
            name,
            time.monotonic(),
            delay_s=self.settings.delay_s,
            server=server_state,
            is_copying=not server_state.runs and bool(await find_work(machine, paths)),
            data=classify_data(paths),
            request=REQUESTS.get(read_text(files.REQUEST.format(name)).strip(), ""),
            rescue=read_text(files.RESCUE),
            is_detaching=is_present(files.DETACHING),
            has_followed=is_present(files.FOLLOWED.format(name)),
        )

    async def _add_standby_facts(self, facts: ReplicaFacts) -> ReplicaFacts:
        """Add to a running standby's facts whether it is outdated, has diverged, or has replaced its old data.

        A delayed replica is compared with the archive's newest timeline. Old data counts as replaced once a primary
        confirms that this copy streams.
        """
        machine, instance, server_state = self.machine, self.kept, facts.server
        if not server_state.in_recovery or facts.rescue or facts.is_detaching or facts.request == "force":
            return facts
        control = await server.read_control_file(machine, instance)
        if server.is_outdated(server_state, control, self.settings.limits):
            return replace(facts, is_outdated=True)
        if facts.delay_s:
            data, (_, lineage) = parse_controldata(control), await read_sound_backups(machine, instance.name)
            return replace(facts, timeline=lineage.timeline, has_left=has_left(lineage, data.timeline, data.position))
        if server_state.streams and is_present(instance.paths.old):
            return replace(facts, is_old_replaced=await is_streaming_confirmed(machine, instance))
        return facts
