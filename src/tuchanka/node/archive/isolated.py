"""Recovers a copy in directories of its own, which needs nothing from the live data and reaches nothing outside.

Temporary servers, test restores, staging copies and the successor of a live instance are all made here.
"""

import json
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace

from tuchanka.base.instance_paths import PG_SOCKETS, InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.archive import apart, pgbackrest
from tuchanka.node.archive.contents import ask, require_archive
from tuchanka.node.archive.outage import outlast_outage
from tuchanka.node.archive.recovery import remember_command, restore_backup
from tuchanka.node.archive.repositories import use_repository
from tuchanka.node.archive.restore import Recovered, Recovery, list_options, measure_reserve
from tuchanka.node.archive.target import RecoveryPoint
from tuchanka.node.postgres import pg_ctl, storage
from tuchanka.node.postgres.work_state import Note
from tuchanka.node.postgres.work_unit import Command

FIND_PORT = 'port=$1; while [ -e "$0/.s.PGSQL.$port.lock" ]; do port=$((port % 65535 + 1)); done; echo "$port"'


@dataclass(frozen=True, slots=True)
class IsolatedCopy:
    """The copy at ``paths`` of the instance that is at ``original``."""

    machine: Runner
    original: InstancePaths
    paths: InstancePaths
    point: RecoveryPoint
    note: Note

    async def restore(self, *further: str) -> None:
        """Restore the backup with ``further`` options of pgBackRest, and move postgresql.auto.conf out of the way."""
        paths, options, backup = self.paths, (*list_options(self.point), *further), self.point.backup
        await storage.run_as_root(self.machine, "give", (paths.config,))
        self.note(f"copying the backup {backup.label}")
        move = Command(["mv", "-T", f"{paths.data}/postgresql.auto.conf", apart.altered(paths)])
        client = use_repository(self.machine, self.point.repositories[0])
        finish = move, remember_command(paths, options)
        await restore_backup(client, self.original, options, self.note, backup=backup, afterwards=finish, aside=paths)

    async def replay(self, port: int, finish: Callable[[Recovered], Awaitable[Recovered]]) -> Recovered:
        """Replay the WAL on ``port``, verify the end point, run ``finish`` on the server, stop it; return the result.

        Tablespaces that the replay has created end up in the copy's own directories.
        """
        machine, paths, floor = self.machine, self.paths, measure_reserve(self.point.backup.size) // 4
        log = f"{paths.data}/server.log"
        recovery = Recovery(machine, paths, self.original.instance, port, self.point, log, self.note, floor)
        async with recovery.resumable():
            later = await recovery.replay_with_tablespaces(
                lambda known: Command(apart.replay(paths, known), user=None)
            )
            recovered = await recovery.verify()
        recovered = replace(await finish(recovered), tablespaces=await self._locate_tablespaces())
        await pg_ctl.stop(machine, paths)
        await machine.run(apart.lead_home(paths, later), user="postgres")
        return recovered

    async def _locate_tablespaces(self) -> dict[str, str]:
        """Return OID → location in the live instance for each tablespace of the copy.

        The backup's metadata has the locations of its own tablespaces, and the links still name those of later ones.
        """
        find = ["find", f"{self.paths.data}/pg_tblspc", "-type", "l", "-printf", "%f %l\\n"]
        links = dict(re.findall(r"(\d+) (/.*)", (await self.machine.run(find, user="postgres")).stdout))
        if not links:
            return {}
        client, stanza = use_repository(self.machine, self.point.repositories[0]), self.original.instance
        command = [*pgbackrest.info_command(stanza), f"--set={self.point.backup.label}"]
        with require_archive(client.name, stanza):
            shown = await outlast_outage(client, stanza, lambda: ask(client, command), self.note)
        (backup,) = json.loads(shown)[0]["backup"]
        known = {str(entry["oid"]): str(entry["destination"]) for entry in backup["tablespace"] or ()}
        return {oid: known.get(oid) or target for oid, target in links.items()}


async def find_free_port(machine: Runner, near: int) -> int:
    """Return a port for a replaying server, which listens on no address, so that the port only names its socket."""
    return int((await machine.run(["sh", "-c", FIND_PORT, PG_SOCKETS, str(near // 2 + 32768)])).stdout)


async def select_known_settings(machine: Runner, programs: str, text: str) -> str:
    """Return the lines of another major version's configuration that these programs know."""
    described = (await machine.run([f"{programs}/postgres", "--describe-config"], user="postgres")).stdout
    known = {line.partition("\t")[0].lower() for line in described.splitlines()}
    lines = re.finditer(r"^([\w.]+).*", text, re.MULTILINE)
    return "".join(f"{line[0]}\n" for line in lines if "." in line[1] or line[1].lower() in known)
