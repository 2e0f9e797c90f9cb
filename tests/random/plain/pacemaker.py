"""Stands in for Pacemaker and for Corosync's membership: calls the real resource agent of one pair."""

import math
import re
import signal
import tempfile
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree as ET
from xml.sax.saxutils import quoteattr

from tests.random.plain.server import Server, ServerOff, send_signal
from tests.random.plain.units import Answer
from tests.real.lab import wait_for
from tests.stacks.pacemaker.scheduler import NodeView, View, schedule
from tuchanka.node.crm import CIB, INFINITY
from tuchanka.node.restore.scores import BEST_SCORE
from tuchanka.topology.instance import Instance

AGENT = "/usr/lib/ocf/resource.d/tuchanka/pgsqlms"
ROLES = {0: "Unpromoted", 7: "Stopped", 8: "Promoted"}
HARD_ERRORS, MIGRATION_THRESHOLD = range(2, 7), 5
GATHER_S = 0.3
"""Nodes that start or stop within this time do so in one transition."""
FIRST_MONITOR_S, MONITOR_S = 0.6, 10.0
"""After a change, the interval of the monitors doubles from the first time to the second."""
NOT_CONNECTED = 102, ""


@dataclass
class Member:
    """A node on which Pacemaker runs. Its ``role`` is empty before the probe."""

    name: str
    role: str = ""
    failures: int = 0
    reason: str = ""
    is_leaving: bool = False
    monitored_at: float = -math.inf
    private: dict[str, str] = field(default_factory=dict)


def read_option(words: Sequence[str], name: str) -> str | None:
    found = re.search(f"\0{name}[=\0]([^\0]*)", "\0".join(["", *words]))
    return found and found[1]


class Pacemaker:
    """``run`` carries out the transitions, in a thread of its own; the file ``busy`` exists during those."""

    def __init__(
        self,
        instance: Instance,
        servers: Mapping[str, Server],
        shared: Path,
        log: Callable[[str], None],
        move_vip: Callable[[str], None],
        reset: Callable[[str], None],
    ) -> None:
        self.instance, self.servers, self.shared = instance, servers, shared
        self.log, self.move_vip, self.reset = log, move_vip, reset
        self.ring: set[str] = set()
        self.members: dict[str, Member] = {}
        self.probed: set[str] = set()
        """The nodes that the running Pacemaker has probed, and has not lost since."""
        self.attributes: dict[tuple[str, str], str] = {}
        self.bans: dict[str, str] = {}
        """Node → its constraint; all nodes' files have the same."""
        self.vip, self.has_ended = "", False
        self._lock, self._woken = threading.RLock(), threading.Event()
        self._monitor_at, self._interval_s, self._gather_until = math.inf, MONITOR_S, 0.0
        (shared / "members").write_text("\n")

    # --- Events

    def wake(self, *, monitors: bool = False) -> None:
        with self._lock:
            for member in self.members.values() if monitors else ():
                member.monitored_at = self._monitor_at = -math.inf
            (self.shared / "busy").touch()
            self._woken.set()

    def settle(self) -> None:
        wait_for(lambda: not (self.shared / "busy").exists(), "the end of a transition", every=0.05)

    def switch(self, node: str, unit: str, is_on: bool) -> None:
        """Follow the start or the stop of a unit."""
        if unit == "corosync.service":
            pid_file = self.servers[node].locate("/run/corosync.pid")
            (pid_file.touch if is_on else pid_file.unlink)()
            self._change_ring(node, is_member=is_on)
            self.wake()
        elif unit == "pacemaker.service":
            with self._lock:
                self._gather_until = time.monotonic() + GATHER_S
                if is_on:
                    self.attributes = self.attributes if self.members else self._read_cib(node)
                    self.probed = (self.probed if self.members else set()) | {node}
                    self.members = self.members | {node: Member(node)}
                    self._write_cib(node, self.attributes)
                elif node in self.members:
                    self.members[node].is_leaving = True
            self.wake()
            wait_for(lambda: is_on or node not in self.members, "the stop of Pacemaker", every=0.05)

    def lose(self, node: str) -> None:
        self._change_ring(node, is_member=False)
        self._remove(node)
        self.probed.discard(node)
        self._gather_until = time.monotonic() + GATHER_S
        self.wake()

    def forget_failures(self, node: str | None = None) -> None:
        for member in self.members.values():
            if node in {None, member.name}:
                member.failures = 0
        self.wake()

    def _remove(self, node: str) -> None:
        with self._lock:
            self.members = {name: member for name, member in self.members.items() if name != node}

    def _change_ring(self, node: str, *, is_member: bool) -> None:
        with self._lock, (self.shared / "members").open("a") as file:
            if is_member != (node in self.ring):
                self.ring = self.ring ^ {node}
                file.write(" ".join(self.ring) + "\n")

    # --- Transitions

    def run(self) -> None:
        while not self.has_ended:
            self._woken.wait(min(max(self._monitor_at - time.monotonic(), 0), MONITOR_S))
            self._woken.clear()
            time.sleep(max(self._gather_until - time.monotonic(), 0))
            try:
                if self._take_step():
                    self._monitor_at, self._interval_s = 0, FIRST_MONITOR_S
                    self.wake()
                elif time.monotonic() >= self._monitor_at:
                    self._monitor()
            except ServerOff, FileNotFoundError:  # a power cut during the step
                self.wake()
            with self._lock:
                if not self._woken.is_set():
                    (self.shared / "busy").unlink(missing_ok=True)

    def _take_step(self) -> bool:
        """Do the next thing, and say whether there was one."""
        primary = self._list_nodes("Promoted")
        if primary != self.vip and (not primary or self._is_due("start vip", primary)):
            self.move_vip(primary)
            self.vip = primary
        members = sorted(self.members.values(), key=lambda member: (member.role != "Promoted", member.name))
        for member in members:
            if not member.role:
                member.role = ROLES.get(status := self._call(member, "monitor"), "Unpromoted")
                if status not in ROLES or (member.role == "Promoted" and primary):
                    self._recover(member, status)
            elif member.is_leaving:
                self._stop(member)
                self._remove(member.name)
            elif member.name in self.bans and member.role != "Stopped":
                self._stop(member)
            elif member.role == "Stopped" and self._is_due("start", member.name):
                status, member.role = self._call(member, "start"), "Unpromoted"
                if status:
                    self._stop(member)
                    member.failures = INFINITY
            else:
                continue
            return True
        standbys = [member for member in members if member.role == "Unpromoted"]
        best = max(standbys, key=self._read_score, default=None)
        if primary or best is None or self._read_score(best) < 0:
            return False
        self._promote(best, standbys)
        return True

    def _is_due(self, verb: str, node: str) -> bool:
        view = View(True, tuple(map(self._describe, self.instance.nodes)))
        return (verb, self.instance.nodes.index(node)) in schedule(view)

    def _describe(self, node: str) -> NodeView:
        """The agent's election orders the standbys, so only the sign of a running standby's score counts here."""
        if not (member := self.members.get(node)):
            return NodeView("pending" if node in self.ring else "offline", is_probed=node in self.probed)
        role = {"Promoted": "primary", "Unpromoted": "standby"}.get(member.role, "stopped")
        score = {"primary": 1001, "standby": 1 if self._read_score(member) >= 0 else -1, "stopped": -1}[role]
        may_run = member.failures < MIGRATION_THRESHOLD and node not in self.bans
        return NodeView("online", role, score, node == self.vip, is_probed=True, may_run=may_run)

    def _promote(self, best: Member, standbys: Sequence[Member]) -> None:
        meta = {"notify_promote_uname": best.name}
        for member in standbys:
            self._call(member, "notify", notify_type="pre", notify_operation="promote", **meta)
        status, best.role = self._call(best, "promote", **meta), "Promoted"
        for member in standbys:
            self._call(member, "notify", notify_type="post", notify_operation="promote", **meta)
        if status:
            self._recover(best, status)

    def _monitor(self) -> None:
        self._monitor_at = time.monotonic() + self._interval_s
        if self.vip and self._interval_s < MONITOR_S / 2:
            self._wake_standbys()
        self._interval_s = min(2 * self._interval_s, MONITOR_S)
        for member in self.members.values():
            if self._is_monitor_due(member):
                member.monitored_at = time.monotonic()
                status = self._call(member, "monitor", interval="10000", role=member.role)
                if ROLES.get(status) != member.role:
                    self.wake()
                    self._recover(member, status)

    def _is_monitor_due(self, member: Member) -> bool:
        """Monitors are costly, so only those that can give a missing score come early."""
        if member.role not in {"Promoted", "Unpromoted"}:
            return False
        if time.monotonic() > member.monitored_at + 2 * MONITOR_S or not self.vip:
            return True
        standbys = (peer for peer in self.members.values() if peer.role == "Unpromoted")
        return member.role == "Promoted" and any(self._read_score(peer) != BEST_SCORE for peer in standbys)

    def _wake_standbys(self) -> None:
        """End their long wal_retrieve_retry_interval, by which they use no CPU time while there is no primary."""
        for server in self.servers.values():
            with suppress(ServerOff):
                send_signal(server.find_processes("cmdline", rb"^postgres: .* startup"), signal.SIGHUP)

    def _recover(self, member: Member, status: int) -> None:
        self._stop(member)
        member.failures += INFINITY if status in HARD_ERRORS else 1

    def _stop(self, member: Member) -> None:
        if member.role == "Promoted":
            self._call(member, "demote", notify_demote_uname=member.name, notify_stop_uname=member.name)
        if member.role != "Stopped" and self._call(member, "stop", notify_stop_uname=member.name):
            self.reset(member.name)
        member.role = "Stopped"

    def _call(self, member: Member, action: str, **meta: str) -> int:
        paths = self.instance.paths
        meta |= {"on_node": member.name, "notify": "true", "promoted_max": "1", "timeout": "60000"}
        meta |= {f"notify_{role.lower()}_uname": self._list_nodes(role) for role in ("Promoted", "Unpromoted")}
        keys = {"bindir": paths.programs, "pgdata": paths.config, "datadir": paths.data, "pghost": "/run/postgresql"}
        keys |= {f"CRM_meta_{name}": value for name, value in meta.items()}
        variables = [f"OCF_RESKEY_{name}={value}" for name, value in keys.items()]
        argv = ["env", f"OCF_RESOURCE_INSTANCE={self.instance.name}", *variables, AGENT, action]
        if action not in {"monitor", "notify"}:
            member.monitored_at = -math.inf
        # There are no control groups, so the agent need not try to move the server.
        self.servers[member.name].locate(f"/run/tuchanka/{self.instance.name}.unit-failed").touch()
        with tempfile.TemporaryFile(dir=self.shared) as output:
            self._require(member)
            status = self.servers[member.name].run(argv, output)
            output.seek(0)
            text = output.read().decode(errors="replace")
        self._require(member)
        member.reason = "".join(re.findall(r"ocf-exit-reason:(.*)", text)[-1:]) or member.reason
        if text or action not in {"monitor", "notify"}:
            self.log(f"{member.name} agent: {action}: {status} {text}")
        return status

    def _require(self, member: Member) -> None:
        if self.members.get(member.name) is not member or not self.servers[member.name].first:
            raise ServerOff(member.name)

    def _list_nodes(self, role: str) -> str:
        return " ".join(member.name for member in self.members.values() if member.role == role)

    def _read_score(self, member: Member) -> int:
        return int(self.attributes.get((member.name, f"master-{self.instance.name}"), -1))

    # --- The CIB, which has only the nodes' attributes and bans

    def _render_cib(self, attributes: Mapping[tuple[str, str], str]) -> str:
        nodes = self._render_attributes(attributes, "uname", "nvpair")
        bans = f"<constraints>{''.join(self.bans.values())}</constraints>"
        return f'<cib epoch="1"><configuration><nodes>{nodes}</nodes>{bans}</configuration></cib>\n'

    def _render_attributes(self, attributes: Mapping[tuple[str, str], str], key: str, tag: str) -> str:
        pairs = dict.fromkeys(self.instance.nodes, "")
        for (node, name), value in attributes.items():
            pairs[node] += f'<{tag} name="{name}" value="{value}"/>'
        return "".join(f'<node {key}="{node}">{text}</node>' for node, text in pairs.items())

    def _read_cib(self, node: str) -> dict[tuple[str, str], str]:
        file = self.servers[node].locate(CIB)
        owners = ET.parse(file).iter("node") if file.exists() else ()  # noqa: S314 - written here
        return {
            (owner.attrib["uname"], pair.attrib["name"]): pair.attrib["value"] for owner in owners for pair in owner
        }

    def _write_cib(self, node: str, attributes: Mapping[tuple[str, str], str]) -> None:
        with suppress(ServerOff):
            file = self.servers[node].locate(CIB)
            file.with_suffix(".new").write_text(self._render_cib(attributes))
            file.with_suffix(".new").replace(file)

    # --- Programs

    def answer_pacemaker(self, node: str, program: str, words: Sequence[str]) -> Answer:
        with self._lock:
            if node not in self.members and "--file" not in words:
                return NOT_CONNECTED
            if program == "crm_attribute":
                return self._answer_crm_attribute(node, words)
            if program == "cibadmin" and "--query" not in words:
                self._change_bans(node, words)
            if program == "attrd_updater":
                return self._answer_attrd_updater(words)
            if program == "crm_resource" and "--cleanup" in words:
                self.forget_failures(read_option(words, "--node"))
                return 0, ""
            if program == "crm_node":
                return 0, node if "--name" in words else " ".join(self.members)
            return 0, self._render_status() if program == "crm_mon" else self._render_cib(self.attributes)

    def _change_bans(self, node: str, words: Sequence[str]) -> None:
        named = {found[1]: found[0] for found in re.finditer(r'<rsc_location [^>]*node="(.*?)".*?>', words[-1])}
        kept = {name: ban for name, ban in self.bans.items() if name not in named and "--delete-all" not in words}
        self.bans = kept | named if "--modify" in words else kept
        for name in {node, *self.members}:
            self._write_cib(name, self._read_cib(name))
        self.wake()

    def _answer_crm_attribute(self, node: str, words: Sequence[str]) -> Answer:
        attributes = self._read_cib(node) if "--file" in words else self.attributes
        key = read_option(words, "--node") or node, str(read_option(words, "--name"))
        if "--query" in words:
            return (0, f"{attributes[key]}\n") if key in attributes else (105, "")
        attributes.pop(key, None)
        if value := read_option(words, "--update"):
            attributes[key] = value
        for name in [node] if "--file" in words else self.members:
            self._write_cib(name, attributes)
        self.wake()
        return 0, ""

    def _answer_attrd_updater(self, words: Sequence[str]) -> Answer:
        private = self.members.get(str(read_option(words, "--node")), Member("")).private
        name = str(read_option(words, "--name"))
        if "--query" in words:
            return (0, f'value="{private[name]}"\n') if private.get(name) else (105, "attribute does not exist\n")
        private[name] = read_option(words, "--update") or ""
        return 0, ""

    def _render_status(self) -> str:
        name, members = self.instance.name, self.members.values()
        running = [(name, member.role, member.name) for member in members if member.role not in {"", "Stopped"}]
        running += [(f"{name}-vip", "Started", self.vip)] if self.vip else []
        failed = [member for member in members if member.failures]
        parts = {
            "summary": f'<current_dc present="true" name="{min(self.members)}" with_quorum="true"/>'
            '<cluster_options stonith-enabled="true"/>',
            "nodes": [
                f'<node name="{node}" online="{node in self.members}"/>'.lower() for node in self.instance.nodes
            ],
            "resources": ['<resource id="{}" role="{}"><node name="{}"/></resource>'.format(*row) for row in running],
            "node_attributes": self._render_attributes(self.attributes, "name", "attribute"),
            "node_history": [
                f'<node name="{member.name}"><resource_history id="{name}" fail-count="{member.failures}" '
                f'migration-threshold="{MIGRATION_THRESHOLD}"/></node>'
                for member in failed
            ],
            "failures": [
                f'<failure op_key="{name}_x_0" task="x" node="{member.name}" exitreason={quoteattr(member.reason)}/>'
                for member in failed
            ],
        }
        return "<result>" + "".join(f"<{tag}>{''.join(part)}</{tag}>" for tag, part in parts.items()) + "</result>\n"

    def answer_corosync(self, node: str, program: str) -> Answer:
        if node not in self.ring:
            return 1, ""
        numbers = {name: self.instance.nodes.index(name) + 1 for name in self.ring}
        lines = {
            "corosync-quorumtool": [
                f"Nodes: {len(numbers)}\nQuorate: Yes\nExpected votes: 3\nTotal votes: {len(numbers) + 1}\nQuorum: 2",
                *(f"  {number}  1  A,V,NMW {name}" for name, number in numbers.items()),
                "  0  1  Qdevice",
            ],
            "corosync-cmapctl": [f"runtime.members.{number}.status (str) = joined" for number in numbers.values()],
            "corosync-cpgtool": [
                f"{'crmd' if name in self.members else 'tuchanka-waiting'},1,{number}"
                for name, number in numbers.items()
            ],
            "corosync-qdevice-tool": ["State: Connected"],
        }
        return 0, "\n".join([*lines[program], ""])
