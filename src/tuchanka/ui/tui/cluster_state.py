"""The state of a cluster, and of the machines for services, as people read them on a terminal. Pure."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from tuchanka.base.findings import Finding
from tuchanka.cluster.deployment.service_health import MachineHealth
from tuchanka.cluster.health import describe_changes, describe_pairs, describe_pending_restarts
from tuchanka.cluster.promotability import find_promotion_obstacles
from tuchanka.cluster.state import ClusterState, Copy, NodeState
from tuchanka.ui.tui.table import make_table

# The program that wanted a node fenced, where that is the cluster itself; nothing where no line tells it yet.
WANTED_BY = {"pacemaker-controld": "the cluster", "": "-"}
RECALLED = "  a node is overloaded; the roles are current, and --fresh checks the rest"
ROLE_COLOURS = {"primary": "bold green", "standby": "cyan", "stopped": "red", "unknown": "yellow"}


def state_view(
    state: ClusterState, problems: Mapping[Finding, str], warnings: Sequence[str] = (), age_s: float | None = None
) -> RenderableType:
    """Return a cluster's health, nodes, instances and VIPs; ``problems`` maps each finding to the text to show."""
    if state.unreached:
        return Group(
            Text(f"{state.name}: can't be seen", "bold red"),
            *(Text(f"  - {why}", "red") for why in problems.values()),
        )
    heading = Text(f"{state.name}: ", "bold").append("healthy", "bold green")
    if problems:
        heading = Text(f"{state.name}: ", "bold").append("not healthy", "bold red")
    quorum = state.quorum
    device = {True: ", the quorum device votes", False: ", the quorum device does not vote", None: ""}[quorum.device]
    votes = f"{'quorum' if quorum.quorate else 'no quorum'}, {quorum.votes} of {quorum.expected} votes{device}"
    summary = f"{votes}; {state.COORDINATOR} {state.coordinator or 'none'}"
    if state.is_undetermined:
        heading = Text(f"{state.name}: ", "bold").append("state unknown", "bold yellow")
        summary = votes if quorum.quorate else "quorum unknown"
    if age_s is not None:
        heading.append(f"; the oldest check is {age_s:.0f} s old\n{RECALLED}", "not bold yellow")
    return Group(
        heading,
        *(Text(f"  - {problem}", "red") for problem in _omit_quoted(problems)),
        *(Text(f"  - warning: {warning}", "yellow") for warning in warnings),
        *(
            Text(f"  - {observed.name} {doubt.says}", "yellow")
            for observed in state.instances
            for doubt in observed.doubts
            if doubt.code == "unknown"
        ),
        *(Text(f"  {change}", "yellow") for change in describe_changes(state, problems)),
        *(Text(f"  {pair}") for pair in describe_pairs(state)),
        *(
            Text(f"  the slot {slot.name} of {instance.name} {slot.says}", "" if slot.survives else "yellow")
            for instance in state.instances
            for slot in instance.slots
        ),
        *(Text(f"  - {waits}", "yellow") for waits in describe_pending_restarts(state)),
        *(Text(f"  - {node.name}: {work}", "yellow") for node in state.nodes for work in node.work),
        Text(f"  {summary}", "dim"),
        _nodes(state),
        *([_list_links(state)] if any(node.links for node in state.nodes) else []),
        _instances(state),
        *([_vips(state)] if state.vips else []),
        *_fencing(state),
        Text(),
    )


def _omit_quoted(problems: Mapping[Finding, str]) -> list[str]:
    """Return the texts of the problems, except those that another line quotes as the cause of stopped writes."""
    return [text for problem, text in problems.items() if not any(other.has_cause(problem) for other in problems)]


def _fencing(state: ClusterState) -> list[RenderableType]:
    """Return tables of the fencing devices and of the recent fencings, omitting an empty table."""
    shown: list[RenderableType] = []
    if state.devices:
        table = make_table("fencing device", "of", "asked by")
        for device in state.devices:
            by = Text("does not answer", "red") if device.silent else Text(", ".join(device.nodes) or "-")
            if device.nodes and device.failed:
                by.append(", has failed", "yellow")
            table.add_row(device.resource, device.node, by)
        shown.append(table)
    if state.fenced:
        table = make_table("fenced", "by", "for", "how", "at", "took")
        for fencing in state.fenced:
            at = datetime.fromtimestamp(fencing.requested, tz=UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
            took = Text("under way", "yellow") if fencing.seconds is None else Text(f"{fencing.seconds:.2f} s")
            if fencing.ended is not None and not fencing.well:
                took = Text(f"failed after {fencing.seconds:.2f} s", "red")
            wanted_by = WANTED_BY.get(fencing.client, fencing.client)
            table.add_row(
                fencing.target, "itself" if fencing.itself else fencing.by, wanted_by, fencing.how or "-", at, took
            )
        shown.append(table)
    return shown


def _nodes(state: ClusterState) -> Table:
    table = make_table("node", "site", "machine", "cluster", "watchdog", "failures")
    for node in state.nodes:
        failures = ", ".join(f"{resource} {count}" for resource, count in node.failures.items())
        power = "unknown" if node.why_silent else node.power
        table.add_row(
            node.name,
            node.site,
            Text(power, "" if power == "on" else "red"),
            _membership(node, known=state.known),
            Text(node.watchdog, "" if node.watchdog == "armed" else "yellow"),
            Text(failures or "-", "red" if node.lasting else ""),
        )
    return table


def _list_links(state: ClusterState) -> Table:
    table = make_table("network", "node", "address", "interface", "link")
    for name, link in ((node.name, link) for node in state.nodes for link in node.links):
        condition = Text(link.problem, "red") if link.problem else Text("up", "green")
        if link.detours:
            condition.append(f"; detour to {', '.join(link.detours)}", "yellow")
        table.add_row(link.network, name, link.address, link.device or "-", condition)
    return table


def _membership(node: NodeState, *, known: bool) -> Text:
    """Return a node's cluster membership as a table cell; ``known``: the cluster's state could be read."""
    flags = [flag for flag in ("standby", "maintenance", "unclean") if getattr(node, flag)]
    if node.silent:
        return Text("does not answer", "red")
    if not node.stack_running:
        return Text("not running", "red")
    if not known:
        return Text("unknown", "yellow")
    return Text(" ".join(["online" if node.online else "offline", *flags]), "green" if node.online else "red")


def _instances(state: ClusterState) -> Table:
    table = make_table("instance", "node", "role", "timeline", "position", "replication", "lag", "ready")
    for instance in state.instances:
        for copy in instance.copies:
            table.add_row(
                instance.name,
                copy.node,
                Text("takes writes" if copy.writes_outside else copy.role, ROLE_COLOURS[copy.role]),
                "-" if copy.timeline is None else str(copy.timeline),
                copy.lsn or "-",
                Text("unknown", "yellow") if instance.is_streaming_unknown(copy) else _replication(copy),
                "-" if copy.lag_bytes is None else f"{copy.lag_bytes} B",
                _readiness(state, instance.name, copy),
            )
    return table


def _readiness(state: ClusterState, instance: str, copy: Copy) -> Text:
    """Say whether a standby would be promoted if the primary were lost now."""
    if copy.role == "primary":
        return Text("-")
    kinds = {reason.code for reason in find_promotion_obstacles(state, instance, copy)}
    if kinds == {"unknown"}:
        return Text("unknown", "yellow")
    return Text("no", "red") if kinds else Text("yes", "green")


def _replication(copy: Copy) -> Text:
    if copy.role != "standby":
        return Text("-")
    return Text(copy.replication, "red" if copy.state is None else "" if copy.state == "streaming" else "yellow")


def _vips(state: ClusterState) -> Table:
    table = make_table("address", "", "for", "on")
    for vip in state.vips:
        table.add_row(vip.name, vip.address, f"{vip.role} of {vip.instance}", Text(", ".join(vip.nodes) or "-"))
    return table


# The machines for services as people read them on a terminal.


def service_table(machines: Sequence[MachineHealth]) -> Group:
    """Return a table of the service machines, with each one's site, services, power and problems."""
    table = make_table("machine", "site", "address", "runs", "power", "services")
    for machine in machines:
        # Each line begins with the machine's name, which stands in the row already.
        wrong = "\n".join(line.removeprefix(f"{machine.name}: ") for line in machine.problems)
        table.add_row(
            machine.name,
            machine.site,
            machine.address,
            ", ".join(machine.runs) or "-",
            Text(machine.power, "" if machine.power == "on" else "red"),
            Text(wrong, "red") if wrong else Text("ok" if machine.runs else "-"),
        )
    return Group(Text("services", "bold"), table, Text())
