"""The loop of patroni-guard. Its argument is the file with its settings.

The guard never promotes a server, and never changes Patroni's keys. It gives the leader its permit to write the
archive.

The guard tests every second, by starting a process and writing 64 KiB to the data and WAL directories. After failures
for ``retry_timeout``, it stops the primary and its Patroni, which gives up the leader key once the server is down.
Patroni stays stopped, because pg_rewind would lack space. The primary stays while Patroni is paused, and unless a
promotable standby lacks at most 1 MiB of WAL and has a key below /tuchanka/fit/ in etcd. On a full disk the shutdown
checkpoint fails, so an asynchronous standby may miss commits.
"""

import json
import os
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from tuchanka.node.guard import collation, node
from tuchanka.node.guard.peers import Etcd, EtcdUnreachable, ask_patroni
from tuchanka.node.guard.settings import GuardSettings
from tuchanka.node.guard.successors import Standby, find_objection
from tuchanka.node.guard.values import is_on
from tuchanka.node.session import Session

EVERY_S, HANDOVER_EVERY_S = 1.0, 0.1
ANSWER_S = 60.0
"""The session is kept for so long without an answer: the server may be unable to accept another."""
ROLE = "select pg_is_in_recovery(), pg_backend_pid()"
LAGS = """\
select coalesce(json_object_agg(application_name, pg_current_wal_flush_lsn() - flush_lsn), '{}')
  from pg_stat_get_wal_senders() as sender join pg_stat_get_activity(null) using (pid)
 where sender.state = 'streaming' and flush_lsn is not null"""
"""On a read-only disk the server can open no file, so this reads no table; pg_stat_replication reads pg_authid."""
UNKNOWN = "the server does not report its standbys"
COLLATION_KEY = ".collation"
"""Among ``fit_keys``, where no node has such a name."""


class Guard:
    """Watches one instance on one node."""

    def __init__(self, settings: GuardSettings) -> None:
        self._settings, self._etcd = settings, Etcd(settings)
        self._session = Session(settings.sockets, settings.port, "patroni-guard")
        self._well_at = time.monotonic()
        self._has_stopped_patroni = False
        self._said = ""
        self._permit_for: list[str] = []
        self._has_published = False
        """Whether etcd is known to say that this primary has the recorded collation versions."""

    def watch(self) -> NoReturn:
        """Check the local server in an endless loop, more often while its primary role is being handed over."""
        while True:
            try:
                is_handing_over = self._look()
            except EtcdUnreachable as error:
                is_handing_over = False
                self._say(f"etcd does not answer, so the primary is not guarded: {error}")
            time.sleep(HANDOVER_EVERY_S if is_handing_over else EVERY_S)

    def _look(self) -> bool:
        """Check the local server once, and say whether a handover of the primary role is under way.

        This tells etcd whether a standby is fit to take over, stops a primary whose disk or node has a fault, and
        updates the right to archive and the collation check. Without a server, a leftover VIP is removed.
        """
        data, row = self._settings.data, self._ask(ROLE)
        postmaster = node.find_postmaster(int(row[1]), data) if row else None
        if row is None or postmaster is None:
            self._well_at = time.monotonic()
            self._etcd.announce(is_fit=False)
            return self._release_vip()
        self._has_stopped_patroni, is_standby, trouble = False, row[0] == "t", node.find_trouble(data)
        if is_standby or not trouble:
            self._well_at = time.monotonic()
        is_fit = is_standby and not trouble and node.has_room(data) and not collation.is_marked(data)
        self._etcd.announce(is_fit=is_fit)
        if trouble and not is_standby:
            return self._hand_over(trouble, postmaster)
        if not is_standby:
            self._ask(LAGS)  # the session caches the catalogue entries while the server can still open their files
        self._said = ""
        if row != self._permit_for and not trouble and self._update_permit(is_standby=is_standby):
            self._permit_for = row
        if not trouble and collation.has_versions(data) and (versions := self._ask(collation.VERSIONS)):
            self._compare_collations(versions[0], is_standby=is_standby)
        return False

    def _compare_collations(self, versions: str, *, is_standby: bool) -> None:
        """Publish the primary's collation versions in etcd, and mark a standby that has others."""
        settings, primary_versions = self._settings, None
        if not is_standby:
            primary_versions = versions
            if (versions or not self._has_published) and self._read_primary_versions() != versions:
                self._etcd.write_key(settings.fit_keys + COLLATION_KEY, versions)
        elif versions and self._etcd.read_keys(settings.keys).get("leader") not in {None, settings.node}:
            primary_versions = self._read_primary_versions()
        self._has_published = not is_standby and not versions
        try:
            collation.update_mark(settings.data, versions, primary_versions)
        except OSError as error:
            self._say(f"the mark of another collation version cannot be changed: {error}")

    def _read_primary_versions(self) -> str:
        return self._etcd.read_keys(self._settings.fit_keys).get(COLLATION_KEY, "")

    def _update_permit(self, *, is_standby: bool) -> bool:
        """Allow the leader's data to write to the archive, or forbid a standby's; false if that must be retried."""
        settings = self._settings
        if not is_standby and self._etcd.read_keys(settings.keys).get("leader") != settings.node:
            return False
        try:
            (node.suspend_archiving if is_standby else node.permit_archiving)(settings.data)
        except OSError as error:
            self._say(f"the permit to write the archive cannot be changed: {error}")
            return False
        return True

    def _hand_over(self, trouble: str, postmaster: int) -> bool:
        """Stop Patroni and the primary if its fault has lasted ``retry_timeout`` and a standby would take over.

        ``trouble`` describes the fault, and ``postmaster`` is the server's PID. Return whether they were told to
        stop.
        """
        settings, keys = self._settings, self._etcd.read_keys(self._settings.keys)
        config, sync = (json.loads(keys.get(name) or "{}") for name in ("config", "sync"))
        is_lasting = time.monotonic() - self._well_at >= float(config.get("retry_timeout", 10))
        if keys.get("leader") != settings.node or not is_lasting:
            return False
        standbys, kind = self._find_standbys(keys), _name_trouble(trouble)
        if objection := UNKNOWN if standbys is None else find_objection(config, sync, standbys):
            self._say(f"the primary {trouble}, but stays: {objection} [event: {kind}]")
            return False
        if not node.signal_program(settings.patroni_unit, "patroni", signal.SIGTERM):
            return False
        with suppress(ProcessLookupError):
            os.kill(postmaster, signal.SIGINT)  # a fast shutdown, even if Patroni fails before it asks for one
        self._session.close()
        self._has_stopped_patroni = True
        event = f"[event: {kind} needs_person=1 since={time.time() - time.monotonic() + self._well_at:.3f}]"
        todo = f"remove the cause, then run 'tuchanka restore {settings.node}'"
        self._say(
            f"the primary {trouble}: stopping PostgreSQL and Patroni, so that a standby takes over; {todo} {event}"
        )
        return True

    def _find_standbys(self, keys: dict[str, str]) -> list[Standby] | None:
        """Return the streaming standbys among Patroni's etcd ``keys``, with lag, status and fitness to take over.

        Return ``None`` if the primary does not report their lag.
        """
        members = (key.removeprefix("members/") for key in keys if key.startswith("members/"))
        others = [name for name in members if name != self._settings.node]
        urls = {name: json.loads(keys[f"members/{name}"]).get("api_url", "") for name in others}
        statuses = {name: ask_patroni(self._settings, url) for name, url in urls.items()}
        fit = self._etcd.read_keys(self._settings.fit_keys)
        if not (row := self._ask(LAGS)):
            return None
        lags = json.loads(row[0])
        return [Standby(name, int(lags[name]), statuses[name], name in fit) for name in others if name in lags]

    def _release_vip(self) -> bool:
        """Remove the VIP once a stopped Patroni has lost the leader key, and say whether that is still to come.

        vip-manager cannot do that without a new process, and does not if it asks a Patroni that no longer answers.
        """
        settings = self._settings
        if not settings.vip or not node.has_address(settings.vip):
            return False
        if not self._has_stopped_patroni and node.signal_program(settings.patroni_unit, "patroni", 0):
            return False
        keys = self._etcd.read_keys(settings.keys)
        if is_on(json.loads(keys.get("config") or "{}").get("pause")):
            return False
        if keys.get("leader") != settings.node:
            node.release_address(settings.vip, settings.vip_unit)
            self._say(f"removed {settings.vip}: Patroni is stopped, and this node does not have the leader key")
        return True

    def _ask(self, query: str) -> list[str] | None:
        """Return the first row of a query on the local server; ``None`` if it does not answer."""
        return self._session.receive(ANSWER_S, abandon=True) if self._session.send(query) else None

    def _say(self, text: str) -> None:
        if text != self._said:
            sys.stderr.write(f"{text}\n")
        self._said = text


def _name_trouble(trouble: str) -> str:
    if "space" in trouble:
        return "disk-full"
    return "storage-failed" if "write" in trouble else "out-of-processes"


def main() -> NoReturn:
    """Run patroni-guard forever, with the settings in the JSON file that the argument names."""
    Guard(GuardSettings(**json.loads(Path(sys.argv[1]).read_text(encoding="utf-8")))).watch()
