"""Plays a history on a site, follows tuchanka's advice, and judges the result."""

import shlex
from collections import Counter
from datetime import datetime
from pathlib import Path

from tests.random.days.advice import Words, choose_command
from tests.random.days.commands import Outcome
from tests.random.days.comparisons import Comparisons
from tests.random.days.history import Damage, Fault, History
from tests.random.days.ledger import ARCHIVE, Commit, Ledger, is_given_up
from tests.random.days.site import REPLICA, TABLESPACE, Site, wait_briefly
from tests.random.days.workload import INSERT, Workload, prepare_transaction
from tests.random.mortal import Wrong
from tests.real.lab import CLUSTER, INSTANCE, NODES
from tuchanka.node.archive.pgbackrest import backup_command, command
from tuchanka.node.postgres.controldata import lsn, position_text

POSITION = "select pg_walfile_name(pg_current_wal_lsn()), pg_current_wal_flush_lsn(), now() at time zone 'UTC'"
ROWS = "select id from near join far using (id) order by 1"
PREPARED = "select gid::int from pg_prepared_xacts order by 1"
NOW = "select to_json(now() at time zone 'UTC') #>> '{}'"
REDO = "select redo_lsn from pg_control_checkpoint()"
WAL_END = "select case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_flush_lsn() end"
SEGMENT_BYTES = "select setting from pg_settings where name = 'wal_segment_size'"
UNARCHIVED = "select count(*) from pg_ls_archive_statusdir() where name ~ 'ready'"
SIGNAL_SENDERS = "kill -STOP $(pgrep -f '^postgres: .* walsender ')"
STANDBY_SENDERS = f"select pid from pg_stat_replication where application_name !~ '{REPLICA}'"
FREEZE_SERVER = "kill -STOP $(pgrep -x postgres) || true"
DAMAGE = Path(__file__).with_name("damage.pl").read_text(encoding="utf-8")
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
        self.damaged: set[str] = set()
        self.comparisons = Comparisons(site)
        self.workload = Workload(history.seed, site.instance.postgresql)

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
            elif fault.reaction == "return":
                self._return_power()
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
        if self.site.has_replica:
            self._restore_replica()
        self._compare_copies()
        self._finish_prepared()

    # --- The application, and the judge

    def check(self) -> bool:
        """Judge the primary's commits and each rebuilt copy, and say whether there is a primary."""
        if not (primary := self.site.find_primary()) or (rows := self.site.ask(primary, ROWS, PREPARED)) is None:
            return False
        self.primary, followers = primary, self.site.list_followers(primary)
        if lost := self.ledger.check({*map(int, rows.split())}, followers):
            self.tell(f"the commits {lost} are lost, as announced")
            self.counts["announced losses"] += 1
        switched_off = {*NODES} - {*self.site.list_running()}  # a primary lists such a node until its timeout
        for name in sorted({*self.site.copies}.intersection(followers) - switched_off):
            if method := self.comparisons.take_rebuild(name):
                rebuild = f"{method} after WAL damage" if name in self.damaged else method
                self.tell(f"{name} follows: {rebuild}")
                self.counts[f"rebuilt: {rebuild}"] += 1
                self.comparisons.compare_standby(primary, name)
            self.damaged.discard(name)
        return True

    def write(self, *, archives: bool = False, checkpoints: bool = False) -> Commit | None:
        """Do some of the workload, and commit a row to each of the ledger's tables, if the instance serves."""
        site, workload = self.site, self.workload
        steps = *workload.draw_steps(3), *workload.draw_database_step(is_first=not self.story)
        if not self.check():
            return None
        has_worked = site.ask(self.primary, *steps) is not None
        number = self._take_number()
        if not (commit := self._commit("commit", number, INSERT.format(number))):
            return None
        if not has_worked:
            raise Wrong(f"{self.primary} takes commits, but the workload has failed there")
        self._work_in_two_phases()
        for name in sorted(commit.holders, key=lambda name: name != self.primary) if checkpoints else ():
            site.ask(name, "checkpoint")
        if archives:
            self._archive_wal()
        return commit

    def _take_number(self) -> int:
        """Return an unused number, whose successor is unused, too."""
        self.number += 2
        return self.number

    def _commit(self, what: str, number: int, *statements: str) -> Commit | None:
        """Run the statements; from their acknowledgement on, the instance owes the number."""
        if not (answer := self.site.ask(self.primary, *statements, POSITION)):
            return None
        segment, end, at = answer.split("|")
        commit = Commit(number, (int(segment[:8], 16), lsn(end)), datetime.fromisoformat(at))
        self.ledger.owed.append(commit)
        self.ledger.add_holders({self.primary, *self.site.list_followers(self.primary, end)})
        self.emptied -= commit.holders
        self.tell(f"{what} {number} on {self.primary}, at {segment[:8]} {end}: {', '.join(sorted(commit.holders))}")
        return commit

    def _list_prepared(self) -> list[int]:
        return [*map(int, (self.site.ask(self.primary, PREPARED) or "").split())]

    def _commit_prepared(self, number: int) -> None:
        """The transaction's second row stands for its commit, and its name or its first row for its preparation."""
        if not self._commit("commit prepared", number + 1, f"commit prepared '{number}'") and self.check():
            raise Wrong(f"{self.primary} cannot commit the prepared transaction {number}")

    def _work_in_two_phases(self) -> None:
        """Prepare most often while a node is missing, whose rebuild then has to bring the transaction along."""
        site, toss = self.site, self.workload.toss
        for number in self._list_prepared():
            if toss(0.2):
                self._commit_prepared(number)
        is_alone = {*NODES}.isdisjoint(site.list_followers(self.primary))
        if toss(0.6 if is_alone else 0.2):
            number = self._take_number()
            if not self._commit("prepare", number, *prepare_transaction(number)) and self.check():
                raise Wrong(f"{self.primary} cannot prepare a transaction")
            self.counts["prepared transactions"] += 1
            if toss(0.5):
                site.ask(self.primary, "checkpoint")

    def _compare_copies(self) -> None:
        if not self.check():
            raise Wrong("the restored pair has lost its primary")
        for name in sorted({*self.site.copies} - {self.primary}):
            self.comparisons.compare_standby(self.primary, name)

    def _finish_prepared(self) -> None:
        """Only a promotion shows whether the standby can commit what was prepared."""
        if not self._list_prepared():
            return
        self.restore_pair()
        self.tell(f"a last power cut of {self.primary}")
        self.site.power_off(self.primary)
        self.site.settle()
        if not wait_briefly(self.check, POLLS):
            raise Wrong("the standby of the restored pair has not taken over")
        for number in self._list_prepared():
            self._commit_prepared(number)
        if not self.check():
            raise Wrong("nothing serves after the prepared transactions were committed")
        if self.site.is_reused:
            self.restore_pair()
            self._restore_replica()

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
        names = [name for name in targets.get(fault.target, ()) if name in site.copies and name not in site.away]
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

    def _write_tail(self, bulk_bytes: int, *, reaches_replica: bool) -> bool:
        """Let the primary work without sending its WAL to the standby; return whether it could."""
        site = self.site
        if reaches_replica:
            site.run(self.primary, f"kill -STOP {' '.join(self._query(self.primary, STANDBY_SENDERS))}")
        else:
            site.holds(self.primary, SIGNAL_SENDERS)
        return site.ask(self.primary, *self.workload.draw_tail(self._take_number(), bulk_bytes)) is not None

    def _query(self, name: str, *statements: str) -> list[str]:
        """Return the values from a server that has to answer."""
        answer = self.site.ask(name, *statements)
        assert answer is not None, f"{name} does not answer {statements}"
        return answer.split()

    def _damage_wal(self, name: str, damage: Damage, *, has_tail: bool) -> None:
        """Freeze a server, and damage its WAL. If that is the replica's tail, the primary loses its power, too."""
        site, wal = self.site, f"{self.site.instance.paths.data}/pg_wal"
        redo, tail_begin, segment_bytes = self._query(name, REDO, WAL_END, SEGMENT_BYTES)
        if has_tail and not self._write_tail(damage.length * 3 // 2, reaches_replica=name == REPLICA):
            raise Wrong(f"the workload has failed on {self.primary}")
        (end,) = self._query(self.primary, WAL_END)
        if not wait_briefly(lambda: lsn(self._query(name, WAL_END)[0]) >= lsn(end), 10 * POLLS, 0.05):
            raise Wrong(f"{name} streams, but does not replay the WAL up to {end}")
        site.run(name, FREEZE_SERVER)
        position, length = damage.locate(lsn(tail_begin if damage.is_in_tail else redo), lsn(end))
        arguments = shlex.join([DAMAGE, wal, segment_bytes, damage.kind, str(position), str(length)])
        site.run(name, f"perl -e {arguments}; sync -f {wal}/")
        self.ledger.remove_holder(name, position)
        self.damaged.add(name)
        self.counts[f"wal-damage {damage.kind}"] += 1
        extent = f"redo at {redo}, tail from {tail_begin} to {end}"
        self.tell(f"{damage.kind} {length} bytes of {name}'s WAL at {position_text(position)}; {extent}")
        if has_tail and name == REPLICA:
            site.power_off(self.primary)

    def _has_spare_copy(self, name: str) -> bool:
        """Say whether the machine and both nodes have every commit."""
        return self.site.is_synchronous() and name in {self.primary, *self.site.list_followers(self.primary)}

    def _lose_machines(self, fault: Fault, names: list[str]) -> None:
        site, data = self.site, self.site.instance.paths.data
        if fault.damage and names and self._has_spare_copy(names[0]):
            self._damage_wal(names[0], fault.damage, has_tail=fault.has_tail)
        elif fault.has_tail and self.primary in names:
            self._write_tail(0, reaches_replica=False)
        for name in names:
            if fault.kind == "data-loss":
                site.power_on(name)
                remove = f"rm -rf {data} {data}.* {TABLESPACE}/*"
                site.run(name, f"{FREEZE_SERVER}; {remove} || {remove}; sync -f {TABLESPACE}")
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
        if not self.write():
            return
        contents, (moment,) = self.comparisons.read_contents(self.primary), self._query(self.primary, NOW)
        if not (mistake := self.write()):
            return
        last = self.ledger.owed[-1]
        if target == "latest":
            contents = self.comparisons.read_contents(self.primary)
        options = ("--latest",) if target == "latest" else ("--at", f"{moment.replace('T', ' ')}+00")
        outcome = self.type_command(("archive", "restore", INSTANCE, *options))
        if outcome.status and not self.site.away and len(self.site.list_running()) < len(NODES):
            self.restore_pair()
            outcome = self.type_command(outcome.words)
        if not outcome.status and not self.check():
            raise Wrong("the recovery has succeeded, but nothing serves")
        if not outcome.status and target == "at" and mistake in self.ledger.owed:
            raise Wrong("the recovery has succeeded, but has kept the mistake")
        if not outcome.status and (target == "at" or last in self.ledger.owed):
            self.counts["compared recoveries"] += 1
            self.comparisons.compare_contents(contents, self.primary)

    def _break_probe(self, number: int) -> None:
        if (probe := self.history.probe) and probe.begin == number:
            self.tell(f"{probe.program} fails from now on: {probe.script}")
            self.counts["failing probes"] += 1
            for name in self.site.copies:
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

    def _return_power(self) -> None:
        self.write()
        self.tell("the power is back")
        for name in self.site.copies:
            if name not in self.site.away:
                self.site.power_on(name)
        self.wait()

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
        for name in self.site.copies:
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
