"""Plays a history on a site, follows tuchanka's advice, and judges the result."""

import shlex
from collections import Counter
from datetime import datetime

from tests.random.days.advice import Words, choose_command
from tests.random.days.commands import Outcome
from tests.random.days.history import Fault, History
from tests.random.days.ledger import ARCHIVE, Commit, Ledger, is_given_up
from tests.random.days.site import REPLICA, TABLESPACE, Site, wait_briefly
from tests.random.mortal import Wrong
from tests.real.lab import CLUSTER, INSTANCE, NODES
from tuchanka.node.archive.pgbackrest import backup_command, command
from tuchanka.node.postgres.controldata import lsn

INSERT = "with first as (insert into near values ({0})) insert into far values ({0})"
POSITION = "select pg_walfile_name(pg_current_wal_lsn()), pg_current_wal_flush_lsn(), now() at time zone 'UTC'"
ROWS = "select id from near join far using (id) order by 1"
UNARCHIVED = "select count(*) from pg_ls_archive_statusdir() where name ~ 'ready'"
SIGNAL_SENDERS = "kill -STOP $(pgrep -f '^postgres: .* walsender ')"
KILL_SERVER = "kill -KILL $(pgrep -x postgres)"
BREAK = (
    """[ -e "$0.real" ] || mv "$0" "$0.real"; printf '#!/bin/sh\\n%s\\n' "$1" >"$0"; chmod 755 "$0"; sync -f "$0" """
)
REPAIR = '[ ! -e "$0.real" ] || mv "$0.real" "$0"; sync -f "$0"'
POLLS = 60


class Day:
    """``story`` tells what has happened, and ``counts`` how often. The site is healthy before and after ``play``."""

    def __init__(self, site: Site, history: History) -> None:
        self.site, self.history, self.ledger = site, history, Ledger()
        self.story: list[str] = []
        self.counts: Counter[str] = Counter()
        self.interruption, self.primary = history.interruption, site.find_primary()
        self.number = int(str(site.ask(self.primary, "select coalesce(max(id), 0) from near")))
        self.hindrances: set[str] = set()
        self.is_archive_whole, self.is_standalone = True, False
        self.emptied: set[str] = set()

    def tell(self, text: str) -> None:
        self.story.append(text)
        self.site.record(f"=== {text}")

    def play(self) -> None:
        """Raise ``Wrong`` unless the day ends well."""
        for number, fault in enumerate(self.history.faults):
            self.write(archives=fault.is_archived, checkpoints=fault.has_checkpoint)
            self._break_probe(number)
            self.inject(fault)
            if fault.reaction == "wait":
                self.wait()
            elif fault.reaction == "restore":
                self.restore_pair()
        self.write()
        self._break_probe(len(self.history.faults))
        if self.site.away:
            self.restore_pair()
            if self.write() and self.history.repairs_late:
                self._outlast_retention()
            self._return_nodes()
        if self.hindrances:
            self.restore_pair()
            self._end_hindrances()
        self.restore_pair()
        if not self.write(archives=True):
            raise Wrong("the pair seems healthy, but takes no commit")
        self._restore_replica()

    # --- The application, and the judge

    def check(self) -> bool:
        """Judge the primary's rows, and say whether there is a primary."""
        if not (primary := self.site.find_primary()) or (rows := self.site.ask(primary, ROWS)) is None:
            return False
        self.primary = primary
        if lost := self.ledger.check({*map(int, rows.split())}, self.site.list_followers(primary)):
            self.tell(f"the commits {lost} are lost, as announced")
            self.counts["announced losses"] += 1
        return True

    def write(self, *, archives: bool = False, checkpoints: bool = False) -> Commit | None:
        """Commit a row to each table, if the instance serves."""
        site, self.number = self.site, self.number + 1
        if not (self.check() and (answer := site.ask(self.primary, INSERT.format(self.number), POSITION))):
            return None
        segment, end, at = answer.split("|")
        commit = Commit(self.number, (int(segment[:8], 16), lsn(end)), datetime.fromisoformat(at))
        self.ledger.owed.append(commit)
        self.ledger.add_holders({self.primary, *site.list_followers(self.primary, end)})
        self.emptied -= commit.holders
        for name in sorted(commit.holders, key=lambda name: name != self.primary) if checkpoints else ():
            site.ask(name, "checkpoint")
        if archives:
            self._archive_wal()
        self.tell(
            f"commit {commit.number} on {self.primary}, at {segment[:8]} {end}: {', '.join(sorted(commit.holders))}"
        )
        return commit

    def _archive_wal(self) -> None:
        self.site.ask(self.primary, "select pg_switch_wal()")
        if self.is_archive_whole:
            if not wait_briefly(lambda: self.site.ask(self.primary, UNARCHIVED) == "0", 4 * POLLS, 0.3):
                raise Wrong(f"{self.primary} does not archive its WAL")
            self.ledger.add_holders([ARCHIVE])

    # --- Faults

    def inject(self, fault: Fault) -> None:
        site, (standby,) = self.site, {*NODES} - {self.primary}
        targets = {
            "primary": [self.primary],
            "standby": [standby],
            "both": [standby, self.primary],
            "replica": [REPLICA],
        }
        names = [name for name in targets.get(fault.target, ()) if name not in site.away]
        self.tell(f"{fault.kind} {fault.target} {' '.join(names)}")
        self.counts[fault.kind] += 1
        if fault.kind == "mistake":
            self._undo_mistake(fault.target)
        elif fault.kind == "outage":
            site.switch_archive(is_on=False)
            self.hindrances.add("archive")
            self.is_archive_whole = False
        elif fault.kind == "promotion":
            if site.ask(standby, "select pg_promote()") == "t" and fault.reaction == "wait":
                return
        elif fault.kind == "crash":
            site.holds(self.primary, KILL_SERVER)
        else:
            self._lose_machines(fault, names)
        site.settle()

    def _lose_machines(self, fault: Fault, names: list[str]) -> None:
        site, data = self.site, self.site.instance.paths.data
        if fault.has_tail and self.primary in names:
            site.holds(self.primary, SIGNAL_SENDERS)
            site.ask(self.primary, "set synchronous_commit = local", INSERT.format(0))
        for name in names:
            if fault.kind == "data-loss":
                site.power_on(name)
                remove = f"rm -rf {data} {data}.* {TABLESPACE}/*"
                site.run(name, f"kill -STOP $(pgrep -x postgres) || true; {remove} || {remove}; sync -f {TABLESPACE}")
                self.ledger.remove_holder(name)
                self.emptied.add(name)
            site.power_off(name)
        for name in names:
            if fault.kind == "reset":
                site.power_on(name)
            elif fault.kind == "breakdown":
                site.away.add(name)

    def _undo_mistake(self, target: str) -> None:
        if not self.check():
            self.restore_pair()
        before, mistake = self.write(), self.write()
        if not (before and mistake):
            return
        options = ("--latest",) if target == "latest" else ("--at", f"{before.at}+00")
        outcome = self.type_command(("archive", "restore", INSTANCE, *options))
        if outcome.status and not self.site.away and len(self.site.list_running()) < len(NODES):
            self.restore_pair()
            outcome = self.type_command(outcome.words)
        if not outcome.status and not self.check():
            raise Wrong("the recovery has succeeded, but nothing serves")
        if not outcome.status and target == "at" and mistake in self.ledger.owed:
            raise Wrong("the recovery has succeeded, but has kept the mistake")

    def _break_probe(self, number: int) -> None:
        if (probe := self.history.probe) and probe.begin == number:
            self.tell(f"{probe.program} fails from now on: {probe.script}")
            self.counts["failing probes"] += 1
            for name in (*NODES, REPLICA):
                self._change_program(name, BREAK)
            self.hindrances.add("probe")
            self.is_archive_whole &= probe.program != "pgbackrest"

    def _change_program(self, name: str, script: str) -> None:
        """A machine that is off keeps its program."""
        if probe := self.history.probe:
            folder = self.site.instance.paths.programs if probe.program.startswith("pg_") else "/usr/bin"
            self.site.attempt(name, "sh", "-ec", script, f"{folder}/{probe.program}", probe.script)

    def _outlast_retention(self) -> None:
        """Do what weeks of work would do: the primary recycles its WAL, and the older backups expire."""
        site, limits = self.site, ("wal_keep_size", "max_slot_wal_keep_size")
        if not self.is_archive_whole:
            return
        self.tell("weeks pass")
        self._archive_wal()
        site.ask(self.primary, *(f"alter system set {name} = 0" for name in limits), "select pg_reload_conf()")
        self.write(archives=True)
        site.ask(
            self.primary, "checkpoint", *(f"alter system reset {name}" for name in limits), "select pg_reload_conf()"
        )
        retention = "--repo1-retention-full-type=count", "--repo1-retention-full=1"
        if site.attempt(self.primary, *backup_command(INSTANCE, "full"), user="postgres") is None:
            raise Wrong(f"{self.primary} cannot be backed up")
        assert site.attempt(self.primary, *command(INSTANCE, *retention, "expire"), user="postgres") is not None

    def _return_nodes(self) -> None:
        while self.site.away:
            self.site.away.remove(node := min(self.site.away))
            self.site.power_on(node)
            self._change_program(node, BREAK)
            self.tell(f"{node} is back")
        self.wait()

    def _end_hindrances(self) -> None:
        self.tell(f"repaired: {', '.join(sorted(self.hindrances))}")
        self.site.switch_archive(is_on=True)
        for name in (*NODES, REPLICA):
            self.site.power_on(name)
            self._change_program(name, REPAIR)
        self.hindrances.clear()

    # --- The administrator

    def wait(self) -> None:
        self.tell("time passes")
        self.site.pass_time()
        self.check()

    def type_command(self, words: Words) -> Outcome:
        site = self.site
        outcome = site.tuchanka(*words, interruption=self.interruption)
        for text in outcome.confirmations:
            self.tell(f"confirmed: {text}")
        result = "interrupted" if outcome.is_interrupted else outcome.error or f"status {outcome.status}"
        self.tell(f"tuchanka {shlex.join(words)}: {result}")
        kind = " ".join("NODE" if word in NODES else word for word in words if not word[0].isdigit())
        self.counts["interrupted commands" if outcome.is_interrupted else kind] += (
            outcome.is_interrupted or not outcome.status
        )
        may_overwrite = "--force" in words or any("this discards" in text for text in outcome.confirmations)
        named = {*NODES, REPLICA}.intersection(words) or {*NODES}
        given_up = {node for node in site.away if any(is_given_up(node, text) for text in outcome.confirmations)}
        self.ledger.accept(outcome.confirmations, named - site.away | given_up if may_overwrite else ())
        self.is_standalone = "--standalone" in words or (self.is_standalone and bool(site.away))
        for node in NODES if outcome.status else ():
            if site.holds(node, f"test -e {site.instance.paths.rewinding}"):  # its data is being replaced
                self.ledger.remove_holder(node)
                self.emptied.add(node)
        if outcome.is_interrupted:
            self.interruption = None
            self.wait()
            if self.history.repeats_command:
                return self.type_command(words)
        self.check()
        return outcome

    def restore_pair(self) -> None:
        """Follow the advice until the pair is synchronous, or while a node is away, until the instance serves."""
        site, error = self.site, ""
        typed: list[Words] = []
        is_done = self.check if site.away else site.is_synchronous
        while not wait_briefly(is_done, 6 if typed and not error else 1):
            words = choose_command(typed, error, self._choose_first_command(typed))
            if self.hindrances and (words is None or words in typed):
                return
            if words is None:
                state = "the pair is not synchronous" if self.check() else "nothing serves"
                raise Wrong(f"{state} after all advice was followed: {error}")
            outcome = self.type_command(words)
            typed, error = [] if outcome.is_interrupted else [*typed, words], outcome.error
            if "stop that server first" in error:
                self._stop_server(error.partition(":")[0])

    def _stop_server(self, node: str) -> None:
        """The cluster's monitor may have been faster."""
        paths = self.site.instance.paths
        self.site.attempt(node, f"{paths.programs}/pg_ctl", "stop", "-D", paths.data, user="postgres")
        self.tell(f"the server on {node} is stopped by hand")
        self.wait()

    def _choose_first_command(self, typed: list[Words]) -> Words:
        """Return what the runbooks say."""
        left = sorted({*NODES} - self.site.away - self.emptied)
        if self.site.away and left and self.history.uses_standalone:
            return "restore", left[0], "--standalone"
        if self.is_standalone and not self.site.away:
            return "up", CLUSTER
        if self.history.names_node and not typed and self.check():
            return "restore", *{*NODES} - {self.primary}
        return "restore", CLUSTER

    def _restore_replica(self) -> None:
        site, error = self.site, ""
        typed: list[Words] = []
        site.power_on(REPLICA)
        rows = site.ask(self.primary, ROWS)
        if not wait_briefly(lambda: site.ask(REPLICA, ROWS) == rows, 4):
            site.run(REPLICA, "systemctl start tuchanka-replica.target")
        while not wait_briefly(lambda: site.ask(REPLICA, ROWS) == rows, 1 if error else 6, 1):
            if not (words := choose_command(typed, error, ("restore", REPLICA))):
                raise Wrong(f"the replica does not follow after all advice was followed: {error}")
            outcome = self.type_command(words)
            typed, error = [] if outcome.is_interrupted else [*typed, words], outcome.error
        (standby,) = {*NODES} - {self.primary}
        if not (self.check() and wait_briefly(lambda: site.ask(standby, ROWS) == rows, POLLS)):
            raise Wrong("the standby does not have the primary's rows")
