"""Random histories of one archived server, and recoveries to random moments of them, by the real commands.

The server fails over, goes back in time, drops tables and databases, and is idle. A model knows what the instance had
at each moment. A recovery gives exactly that, or fails and leaves the instance as it was.
"""

import random
import re
import time
from collections import Counter
from collections.abc import Set
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from tests.copies import Contents, compare_contents, read_contents
from tests.patience import until
from tests.random.hands import PROGRAMS, SUPERUSER, Hands
from tests.random.mortal import Done, Wrong, last_line, run_comparison, tuchanka
from tests.random.program import stand_on
from tests.real.servers import Container
from tuchanka.cluster.archive import backup
from tuchanka.node.archive import outage

INSTANCE, PORT, COPY_PORT = "m17", 5417, 5499
DATA, CONFIG, REPOSITORY = "/var/lib/postgresql/17/m17", "/etc/postgresql/17/m17", "/var/lib/pgbackrest"
# In front of the real program. At its calls that read data, the repository closes and opens as /tmp/outage says.
OUTAGES = f"""\
#!/bin/sh
case $* in *archive-push* | *:local*) ;; *) flock /tmp/outage sh -c '
    read -r closes opens < /tmp/outage || exit 0
    [ "$closes" != 0 ] || chmod 000 {REPOSITORY}
    [ "$opens" != 0 ] || chmod 750 {REPOSITORY}
    echo $((closes - 1)) $((opens - 1)) > /tmp/outage'
esac
exec /usr/bin/pgbackrest "$@"
"""
LOOK = """
select 'row ' || id from ledger
union all select 'table ' || relname from pg_class where relname ~ '^t[0-9]+$'
union all select 'database ' || datname || case datconnlimit when -2 then ' (invalid)' else '' end
  from pg_database where datname ~ '^d[0-9]+$'
union all select 'prepared ' || gid from pg_prepared_xacts
"""
# A standby without the archive, as of now. The primary's last segment is then only in that standby.
FAIL_OVER = f"""
set -e
{PROGRAMS}/pg_ctl stop -D {DATA} -m immediate -s
[ ! -e {DATA}.behind ] || {{ rm -r {DATA}; mv {DATA}.behind {DATA}; rm {DATA}/postmaster.pid; }}
touch {DATA}/standby.signal
{PROGRAMS}/pg_ctl start -D {CONFIG} -w -s -l /dev/null -o "-c restore_command= -c primary_conninfo="
{PROGRAMS}/pg_ctl promote -D {DATA} -w -s
{PROGRAMS}/pg_ctl restart -D {CONFIG} -w -s -l /dev/null -o "-c cluster_name={INSTANCE}"
"""


@dataclass(frozen=True)
class Moment:
    """What the instance had at a time and an LSN of a timeline: ``contents`` by the model, ``source`` as read."""

    time: str
    position: str
    timeline: int
    contents: frozenset[str]
    source: Contents
    words: str


@dataclass
class History:
    """A server with the model of its contents. ``outcomes`` counts how the recoveries have ended."""

    hands: Hands
    chance: random.Random
    contents: set[str] = field(default_factory=set)
    moments: list[Moment] = field(default_factory=list)
    story: list[str] = field(default_factory=list)
    outcomes: Counter[str] = field(default_factory=Counter)
    names: int = 0

    @property
    def server(self) -> str:
        return INSTANCE

    def sql(self, *statements: str, port: int = 0) -> str:
        return self.hands.sql(self.server, "postgres", *statements, port=port)

    def read_source(self) -> Contents:
        return run_comparison(read_contents(self.hands.get_copy(self.server)))

    def shell(self, script: str) -> None:
        if (done := self.hands.run(*SUPERUSER, "sh", "-ec", f"cd /; {script}")).returncode:
            raise Wrong(f"{script}: {done.stderr}")

    def command(self, *words: str, patience_s: float = outage.OUTAGE_S) -> Done:
        prepare = partial(_prepare, self.hands.node.first, self.hands.lab.parent, patience_s)
        return tuchanka(self.hands.lab, "--json", "archive", *words, prepare=prepare)

    def make_name(self) -> int:
        self.names += 1
        return self.names

    def pick(self, kind: str) -> str | None:
        """Remove an object of this kind from the model, and return its name."""
        there = sorted(entry for entry in self.contents if entry.startswith(kind))
        if not there:
            return None
        self.contents.remove(chosen := self.chance.choice(there))
        return chosen.split()[1]

    def mark(self, words: str) -> None:
        question = (
            "select clock_timestamp(), pg_current_wal_insert_lsn() - 1, pg_walfile_name(pg_current_wal_insert_lsn())"
        )
        source = self.read_source()
        at, position, file = self.sql(question).split("|")
        self.moments.append(Moment(at, position, int(file[:8], 16), frozenset(self.contents), source, words))
        self.story.append(f"{at} {position} on timeline {int(file[:8], 16)}: {words}")

    # --- What happens to the server; each returns its description, or nothing if it makes no sense now

    def insert(self) -> str:
        for _ in range(self.chance.randint(1, 3)):
            self.sql(f"insert into ledger values ({self.make_name()})")
            self.contents.add(f"row {self.names}")
        return f"rows up to {self.names}"

    def write_in_bulk(self) -> str:
        """A record that spans segments, in the transaction that commits after it."""
        record = f"select from pg_logical_emit_message(true, '', repeat('x', {self.chance.randint(1, 40) << 20}))"
        self.sql("begin", record, f"insert into ledger values ({self.make_name()})", "commit")
        self.contents.add(f"row {self.names}")
        return f"row {self.names} after a large record"

    def create(self) -> str:
        kind = self.chance.choice(["table", "database"])
        name = f"{kind[0]}{self.make_name()}"
        self.sql(f"create {kind} {name} {'as select 1 as id' if kind == 'table' else 'strategy file_copy'}")
        self.contents.add(f"{kind} {name}")
        return f"create {kind} {name}"

    def drop(self) -> str | None:
        kind = self.chance.choice(["table", "database"])
        self.mark(f"just before a {kind} may be dropped")
        if name := self.pick(kind):
            self.sql(f"drop {kind} {name}")
        return name and f"drop {kind} {name}"

    def prepare_or_commit(self) -> str:
        if name := self.pick("prepared"):
            self.sql(f"commit prepared '{name}'")
            self.contents.add(f"row {name}")
            return f"commit prepared {name}"
        self.sql("begin", f"insert into ledger values ({self.make_name()})", f"prepare transaction '{self.names}'")
        self.contents.add(f"prepared {self.names}")
        return f"prepare {self.names}"

    def idle(self) -> str:
        for _ in range(self.chance.randint(0, 3)):
            self.sql("checkpoint", "select pg_switch_wal()")
        return "an idle period"

    def back_up(self) -> str:
        if (done := self.command("backup", INSTANCE)).returncode:
            raise Wrong(f"no backup: {last_line(done)}")
        time.sleep(1.1)  # the end of a backup is known to the second
        return "a backup"

    def fail_over(self) -> str:
        """In half of the failovers, the old primary has archived a commit that the standby never received."""
        diverges = self.chance.random() < 0.5
        self.keep_archive()
        if diverges:
            self.shell(f"{PROGRAMS}/psql -h /run/postgresql -p {PORT} -qc checkpoint; cp -a {DATA} {DATA}.behind")
            self.sql("insert into ledger values (-1)", "select pg_switch_wal()")
            self.keep_archive()
        self.shell(FAIL_OVER)
        self.keep_archive()
        return "a failover" + " that loses a commit" * diverges

    def keep_archive(self) -> None:
        """Let the archiver finish; on a node, the keeper's timer wakes it after an outage."""
        waiting = "select count(*) from pg_ls_archive_statusdir() where name like '%.ready'"
        self.shell("rm -f /run/postgresql/*.push-failed")
        until(lambda: self.sql("select from pg_reload_conf()", waiting).strip() == "0", "the archiving of the WAL")

    def live(self) -> None:
        steps = [self.insert, self.write_in_bulk, self.create, self.drop, self.prepare_or_commit, self.idle]
        (step,) = self.chance.choices([*steps, self.back_up, self.fail_over], [6, 1, 4, 5, 2, 2, 1, 1])
        if words := step():
            self.mark(words)

    # --- Recoveries

    def recover(self) -> None:
        """Recover to a moment, or to the end; in place or aside; with a healthy repository or not."""
        chance, is_in_place = self.chance, self.chance.random() < 0.4
        moment = chance.choice(self.moments[-12:] if chance.random() < 0.7 else self.moments)
        targets = [
            ["--at", moment.time],
            ["--lsn", moment.position, "--timeline", str(moment.timeline)],
            ["--latest"],
        ]
        (target,) = chance.choices(targets, [6, 2, 1])
        # The last segment of a primary that has failed is not archived on that timeline.
        if "--lsn" in target and not self._is_archived_whole(moment):
            target = targets[0]
        expected = self.moments[-1] if "--latest" in target else moment
        (trouble,) = chance.choices(["healthy", "brief outage", "outage"], [2, 1, 1])
        closes = chance.randint(0, 24)
        opens = {"healthy": -1, "brief outage": closes + chance.randint(1, 3), "outage": -1}[trouble]
        place = ["--yes"] if is_in_place else ["--aside", f"one:{COPY_PORT}"]
        self.story.append(f"recover {' '.join([*target, *place])} ({moment.words}); {trouble} {closes} {opens}")
        if trouble != "healthy":
            # The model does not follow which commits an outage keeps out of the archive permanently.
            if is_in_place or "--latest" in target:
                self.sql("select pg_current_xact_id()", "select pg_switch_wal()")
                self.keep_archive()
            self.shell(f"echo {closes} {opens} > /tmp/outage")
        patience_s = 1.0 if trouble == "outage" else outage.OUTAGE_S
        done = self.command("restore", INSTANCE, *target, *place, patience_s=patience_s)
        self.shell(f"flock /tmp/outage sh -c ': > /tmp/outage'; chmod 750 {REPOSITORY}")
        self.story.append(f"    {last_line(done) if done.returncode else 'done'}")
        self.outcomes[f"{trouble}: {'failed' if done.returncode else 'exact'}"] += 1
        if done.returncode and trouble == "healthy":
            raise Wrong(f"a recovery with a healthy repository has failed: {last_line(done)}")
        if done.returncode and not re.search("Permission denied|could not be archived", done.stderr):
            raise Wrong(f"the error does not name the outage: {last_line(done)}")
        if not done.returncode:
            self.compare_recovered(expected.contents, expected.source, port=0 if is_in_place else COPY_PORT)
            self.contents = set(expected.contents) if is_in_place else self.contents
        if not is_in_place and self.command("discard", INSTANCE, "one").returncode:
            raise Wrong("the temporary server can't be discarded")
        if done.returncode or not is_in_place:
            self._compare(frozenset(self.contents))
            run_comparison(compare_contents(self.moments[-1].source, self.hands.get_copy(self.server), amcheck=False))
        self.keep_archive()
        self.mark("after a recovery")

    def _is_archived_whole(self, moment: Moment) -> bool:
        segment = int(moment.position.partition("/")[2], 16) >> 24
        pattern = f"{REPOSITORY}/archive/*/*/*/{moment.timeline:08X}{segment:016X}-*"
        return (
            moment.timeline == self.moments[-1].timeline or not self.hands.run("sh", "-c", f"ls {pattern}").returncode
        )

    def _compare(self, expected: frozenset[str], port: int = 0) -> None:
        found = set(self.sql(LOOK, port=port).splitlines())
        if found != expected:
            raise Wrong(f"port {port or PORT} lacks {sorted(expected - found)}, and has {sorted(found - expected)}")

    def compare_recovered(self, contents: Set[str], source: Contents, port: int = 0) -> None:
        """Compare a recovered server with the model, and with what its source had at the target."""
        self._compare(frozenset(contents), port)
        run_comparison(compare_contents(source, self.hands.get_copy(self.server, port)))


def _prepare(first: int, run: Path, patience_s: float) -> None:
    stand_on(first, run)
    outage.OUTAGE_S = patience_s
    backup.PUSH_S = min(backup.PUSH_S, 5 * patience_s)


def begin(node: Container, lab: Path, seed: int) -> History:
    """Return a history that has its first moment."""
    history = History(Hands(node, lab), random.Random(seed))
    history.hands.run("sh", "-ec", 'cat > "$0"; chmod 755 "$0"', "/usr/local/bin/pgbackrest", stdin=OUTAGES)
    history.shell("touch /tmp/outage")
    history.sql("alter system set max_prepared_transactions = 4", "create table ledger (id int)")
    history.hands.restart(INSTANCE, "fast")
    history.mark(history.back_up())
    return history


def play(history: History, recoveries: int) -> None:
    """Let things happen, and recover so many times; a failure comes with the whole story."""
    try:
        for _ in range(recoveries):
            for _ in range(history.chance.randint(2, 7)):
                history.live()
            history.recover()
    except Wrong as wrong:
        raise Wrong("\n".join([*history.story, str(wrong)])) from wrong
