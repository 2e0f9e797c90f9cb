"""The last failover of an instance, from its nodes' event logs, and from the journals for what no log has."""

import json
import re
from collections.abc import Iterable, Sequence
from datetime import datetime
from itertools import chain
from pathlib import Path

from tuchanka.base.errors import CommandFailed, DeploymentError, TuchankaError
from tuchanka.base.waiting import apart
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.event_log import SHOW_LOG
from tuchanka.machines.base import Node
from tuchanka.machines.providers.machine import plain
from tuchanka.measure.events.journal import JOURNAL_POINTS, MONITOR, PROMOTION_DONE, TOKEN_LOST, VIP_UP, Entry
from tuchanka.node.events.log import parse_events
from tuchanka.node.events.rules import STEP, EventRule, join_messages
from tuchanka.stacks.reader import readers
from tuchanka.topology.types import Cluster

CAUSE_S, NEAR_S = 300, 30
"""How long before a promotion its cause is looked for; and what belongs to it without one, or after it."""


def last_failover(entries: Iterable[Entry], rules: Sequence[EventRule]) -> dict[str, Entry]:
    """Return each stage of the last failover → its log entry, in order of time; empty without a promotion. Pure.

    ``rules`` are the log patterns that mark the stages, such as the token loss, the promotion and the VIP's start.
    """
    matches = [
        (rule, entry)
        for entry in sorted(entries, key=lambda entry: entry.t)
        for rule in rules
        if re.fullmatch(rule.program, entry.unit) and re.search(rule.message, entry.message)
    ]
    promotions = [entry for rule, entry in matches if rule.point == PROMOTION_DONE]
    if not promotions:
        return {}
    *earlier, promotion = promotions
    since = max([promotion.t - CAUSE_S, *(entry.t for entry in earlier if entry.t < promotion.t)])
    # A node that is cut off tells of a cluster of its own.
    before = [
        (rule, entry)
        for rule, entry in matches
        if since < entry.t <= promotion.t and (rule.of != "survivors" or entry.node == promotion.node)
    ]
    causes = {rule: entry.t for rule, entry in before if rule.point in {TOKEN_LOST, MONITOR}}
    began = min(causes.values(), default=promotion.t - NEAR_S)
    stages: dict[str, Entry] = {}
    for rule, entry in before:
        if entry.t >= began and (not rule.after or rule.after in stages) and rule.point != VIP_UP:
            stages.setdefault(rule.point, entry)
    for rule, entry in matches:
        if rule.point == VIP_UP and entry.node == promotion.node and began <= entry.t <= promotion.t + NEAR_S:
            stages.setdefault(VIP_UP, entry)
    return dict(sorted(stages.items(), key=lambda pair: pair[1].t))


async def _read_steps(node: Node, since: float, rules: Iterable[EventRule]) -> list[Entry]:
    """Return a node's failover log entries from its event log, which outlasts a reset, and from the journal."""
    events = parse_events((await node.run(["sh", "-c", SHOW_LOG])).stdout)
    steps = (event for event in events if event.kind == STEP and event.time >= since)
    logged = (Entry(step.time, node.name, step.program, step.text) for step in steps)
    return [*logged, *await _read_journal(node, f"@{since:.0f}", rules)]


async def _read_journal(node: Node, since: str, rules: Iterable[EventRule]) -> list[Entry]:
    """Return the node's journal entries after ``since``, a time for journalctl, that match the rules' messages."""
    wanted = join_messages(rules)
    options = ["--output=json", "--output-fields=SYSLOG_IDENTIFIER,MESSAGE", f"--since={since}"]
    # By standard input, or sudo would write the very words into the journal.
    command = ["sh", "-c", 'exec journalctl --quiet --grep="$(cat)" "$@"', "journalctl", *options]
    done = await node.run(command, stdin=wanted.encode(), check=False)
    if done.status and re.search(r"^(?!sudo: ).", done.stderr, re.MULTILINE):  # silent: it has found nothing
        raise CommandFailed(node.name, "journalctl", done.status, done.stderr)
    return [read_entry(node.name, line) for line in done.stdout.split("\n") if line]


async def _read_log_file(node: Node, file: str, since: float, rules: Iterable[EventRule]) -> list[Entry]:
    """Read Patroni's own log file and its rotated copies; the file is named after the program."""
    script = 'date +%z; [ ! -e "$1" ] || grep -hP -e "$(cat)" "$1"* | sort | tail -n 5000'
    wanted = join_messages(rules)
    zone, *lines = (await node.run(["sh", "-c", script, "log", file], stdin=wanted.encode())).stdout.splitlines()
    entries = []
    for line in lines:
        if not (stamp := re.search(r"(\d{4}-\d\d-\d\d)[ T](\d\d:\d\d:\d\d(?:[.,]\d+)?)", line)):
            what = f"the times in {file} have an unknown format"
            raise DeploymentError(what, where=node.name, hint="look for 'promoted self to leader' in that file")
        time = datetime.fromisoformat(f"{stamp[1]}T{stamp[2]}{zone}").timestamp()
        if time >= since:
            entries.append(Entry(time, node.name, Path(file).stem, line))
    return entries


def read_entry(node: str, line: str) -> Entry:
    """Parse a line of journalctl's JSON, where a coloured message is a byte array and a very long one is null."""
    fields = json.loads(line)
    message = fields["MESSAGE"] if isinstance(fields["MESSAGE"], str) else plain(bytes(fields["MESSAGE"] or ()))
    return Entry(int(fields["__REALTIME_TIMESTAMP"]) / 1e6, node, fields.get("SYSLOG_IDENTIFIER", ""), message)


async def read_failovers(
    deployment: Deployment, cluster: Cluster, since: float
) -> tuple[dict[str, dict[str, Entry]], list[TuchankaError]]:
    """Return instance → stages of its last failover after the Unix time ``since``, and errors of unread logs."""
    reader = readers()[cluster.stack]
    rules = {
        instance.name: [rule for rule in reader.failover_rules(instance) if rule.point in JOURNAL_POINTS]
        for instance in cluster.instances
    }
    every = [rule for instance_rules in rules.values() for rule in instance_rules]
    journals, failed = await apart(*(_read_steps(node, since, every) for node in deployment.nodes(cluster)))
    if not journals:
        raise failed[0]
    failovers = {}
    for instance in cluster.instances:
        file, instance_rules = instance.found and instance.found.log, rules[instance.name]
        reads = (
            _read_log_file(deployment.machine(node), file, since, instance_rules) for node in instance.nodes if file
        )
        logs, missing = await apart(*reads)
        failed += missing
        failovers[instance.name] = last_failover(chain(*journals, *logs), instance_rules)
    return failovers, failed
