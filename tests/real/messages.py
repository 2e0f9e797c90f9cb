"""A receiver that writes to a file on each node, and what a person on call should read there after each fault."""

import json
from datetime import datetime

from tests.real.lab import NODES, RealLab, wait_for

FILE = "/var/tmp/on-call"  # noqa: S108 - on a node
ON_CALL = f'notify.receivers.on-call.command = "cat >> {FILE} && sync {FILE}"\n'
"""This key goes before a topology's first table."""
LAST_EVENT = """grep -av '"kind": "step"' /var/lib/tuchanka-events/events.jsonl | tail -n1"""

LOST = {"node-lost", "node-down", "node-silent"}
CUT = {*LOST, "quorum-lost"}
CAUSES = {
    fault: (role, kinds)
    for role, kinds, faults in (
        ("primary", LOST, "power-off reset site-power-off stall-machine freeze-machine freeze-sbd"),
        ("primary", LOST, "data-disk-replaced second-primary stale-primary primary-during-restore"),
        ("primary", LOST, "replay-paused-then-primary constraint-left-then-primary wal-deleted-then-primary"),
        ("primary", LOST, "settings-unequal-then-primary report-then-primary tablespace-outside-then-primary"),
        ("primary", LOST, "hosts-rewritten-then-primary shm-full-then-primary"),
        ("primary", CUT, "cut-from-cluster isolate-site one-way-deaf one-way-mute unlink"),
        ("primary", CUT, "watchdog-dead-then-primary sbd-hangs-then-primary"),
        ("primary", {"daemon-failed"}, "kill-corosync freeze-corosync kill-sbd"),
        ("primary", {"daemon-failed"}, "kill-pacemaker-based freeze-pacemaker-based"),
        ("primary", {"crash"}, "kill-postgres kill-postmaster backend-killed"),
        ("primary", {"hang"}, "freeze-postgres freeze-postmaster shm-removed"),
        ("primary", {"disk-full"}, "data-disk-full"),
        ("primary", {"storage-failed"}, "data-disk-hung pgdata-lost pgdata-read-only"),
        ("primary", {"vip-lost"}, "addresses-removed"),
        ("primary", {"running-alone"}, "commits-wait"),
        ("standby", {"running-alone"}, "cut-replication"),
        ("primary", {*LOST, "out-of-processes"}, "fork-bomb"),
        ("standby", LOST, "standby-away"),
        ("standby", {"crash"}, "kill-walreceiver"),
        ("standby", {"hang", "running-alone"}, "freeze-walreceiver"),
        ("standby", {"resource-failed"}, "standby-promoted"),
        ("both", {"node-down"}, "blackout full-blackout standby-then-primary"),
        ("both", {"node-down", "storage-failed"}, "total-loss"),
        ("both", {"quorum-lost"}, "network-outage"),
        ("primary", {"link-flapping"}, "flapping-link"),
        ("either", CUT, "split-sites"),
        ("either", {"vip-lost"}, "rogue-address"),
    )
    for fault in faults.split()
}
"""A fault that always costs service or redundancy → the machines that a message names, and one of these causes."""


def read_messages(lab: RealLab, since: float, nodes: tuple[str, ...] = NODES) -> list[dict[str, str]]:
    lines = (line.strip("\0") for node in nodes for line in lab.execute(node, "cat", FILE, status=None).split("\n"))
    messages = {message["id"]: message for message in map(json.loads, filter(lambda line: line.endswith("}"), lines))}
    return sorted((message for message in messages.values() if read_time(message) >= int(since)), key=read_time)


def read_time(message: dict[str, str]) -> float:
    return datetime.fromisoformat(message["time"]).timestamp()


def read_service(lab: RealLab, since: float, nodes: tuple[str, ...] = NODES) -> list[dict[str, str]]:
    return [
        message for message in read_messages(lab, since, nodes) if message.get("incident", "").endswith("/service")
    ]


def wait_until_settled(lab: RealLab, since: float = 0) -> list[dict[str, str]]:
    """Wait until the nodes have dealt with all events, and return the messages about the service."""

    def is_settled(node: str) -> bool:
        state = lab.execute(node, "cat", "/var/lib/tuchanka-monitor/state.json", status=None)
        last = lab.execute(node, "sh", "-c", LAST_EVENT, status=None)
        if not (state.startswith("{") and last.startswith("{")):
            return False
        stored = json.loads(state)
        settled = stored["memory"].get("desk", {}).get("settled", {}).get(node, 0)
        is_waiting = any(message["receiver"] == "on-call" for message in stored["messages"])
        return settled >= json.loads(last)["number"] and not is_waiting

    try:
        wait_for(lambda: all(map(is_settled, NODES)), "the end of the incident", every=1)
    finally:
        for message in read_messages(lab, since) if since else ():
            print(  # noqa: T201 - for the report of a failure
                f"\n[{read_time(message) - since:.0f} s, {message['node']}, {message['severity']}] {message['text']}"
            )
    return read_service(lab, since)
