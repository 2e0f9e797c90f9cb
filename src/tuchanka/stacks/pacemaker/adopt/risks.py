"""Mistakes in a cluster made by hand that a topology has no key for. Pure."""

from collections.abc import Iterator, Sequence

from tuchanka.base.errors import Problem
from tuchanka.stacks.common.survey import Account, firewalls, leading, report_risk
from tuchanka.stacks.pacemaker.adopt.addresses import address_of, find_addresses
from tuchanka.stacks.pacemaker.adopt.cib import Cib, Database, is_true, pairs, seconds
from tuchanka.stacks.pacemaker.adopt.corosync import Corosync, read_corosync
from tuchanka.stacks.pacemaker.adopt.fencing import find_devices, listed_targets
from tuchanka.stacks.pacemaker.adopt.simulation import HOLDS, Outcome

STACK = ("corosync", "corosync-qdevice", "pacemaker")
"""Units; each starts the first."""
WITHOUT_RECOVERY = {
    "ignore": "treats the failure as a success",
    "block": "takes no further action",
    "stop": "stops the resource and starts it nowhere else",
}
"""A value of ``on-fail`` → what Pacemaker then does. Source: Pacemaker Explained, "Operation Properties"."""


def risks(account: Account, corosync: Corosync, cib: Cib) -> Iterator[Problem]:
    """Yield the problems of a Pacemaker cluster's names, Corosync, boot, firewalls, fencing and resources."""
    yield from _check_name_resolution(account, corosync)
    yield from _check_corosync(account, corosync, cib)
    yield from _check_boot_units(account)
    yield from firewalls(account, corosync.places, [database.port for database in cib.databases])
    yield from _check_fencing(account, cib)
    yield from _find_holds(cib) if account.files else ()  # on servers, status reports them
    for database in cib.databases:
        yield from _check_database_resource(account, cib, database)
        yield from _judge_on_fail(cib, database)


def _check_name_resolution(account: Account, corosync: Corosync) -> Iterator[Problem]:
    """Yield the names in corosync.conf that a node resolves wrongly, and a witness that a node can't reach.

    Corosync resolves names only when it starts, so a cluster that runs may not come back.
    """
    for node, host in account.hosts.items():
        for member in account.members:
            place = corosync.places[member.known_as]
            address = host.resolve(place)
            if address != member.address:
                means = f"is {address}" if address else "can't be resolved"
                what = (
                    f"{place} of corosync.conf {means} on {node}: after a Corosync restart that node can't join "
                    "the cluster"
                )
                yield report_risk(
                    what, f"map the name to {member.address}, and to no other address, in that node's /etc/hosts"
                )
        if not (witness := corosync.witness):
            continue
        if not host.resolve(witness):
            what = f"the witness {witness} can't be resolved on {node}: the node gets no vote after a reconnect"
            yield report_risk(what, "add the witness to that node's /etc/hosts, or use its address in corosync.conf")
        elif host[f"knock {witness} {corosync.witness_port}"]:
            what = f"{node} can't reach port {corosync.witness_port} of the witness {witness}"
            yield report_risk(what, "check that corosync-qnetd is running, and open the port in the firewall")


def _check_corosync(account: Account, corosync: Corosync, cib: Cib) -> Iterator[Problem]:
    survives_alone = corosync.witness or corosync.tie_breaker or corosync.number("quorum.two_node", 0)
    if len(corosync.nodes) == 2 and not survives_alone:
        yield report_risk(
            "neither of the two nodes has quorum alone", "add a quorum device, or two_node: 1 in corosync.conf"
        )
    views = {
        node: read_corosync(host["corosync"], host["cmap"]).with_nodes(cib.nodes)
        for node, host in account.hosts.items()
    }
    running = {node: {*map(account.node, view.joined)} for node, view in views.items() if view.joined}
    for node, peers in running.items():
        if unheard := [other for other in running if other > node and other not in peers]:
            what = f"Corosync runs on {node} and on {' and '.join(unheard)}, but they can't communicate"
            yield report_risk(what, "open UDP port 5405 in the firewall, and compare /etc/corosync/authkey")
    for node, host in account.hosts.items():
        written = read_corosync(host["corosync"])
        for key in ("totem.cluster_name", "totem.token", "totem.consensus", "quorum.device.net.host"):
            if key in written.keys and written.keys[key] != corosync.keys.get(key):
                what = (
                    f"corosync.conf on {node} has {key} = {written.keys[key]}, which differs from the running "
                    "configuration"
                )
                yield report_risk(
                    what, "make that file identical on all nodes, then run 'corosync-cfgtool -R'", "warning"
                )


def _check_boot_units(account: Account) -> Iterator[Problem]:
    for node, host in account.hosts.items():
        if (units := host["on boot"].split()) and "pacemaker" not in units:
            what = (
                f"Corosync starts at boot on {node}, but Pacemaker doesn't: after a fencing, that node delays the VIP"
            )
            yield report_risk(
                what, f"run 'systemctl disable {' '.join(units)}' on that node, or enable pacemaker too"
            )


def _check_fencing(account: Account, cib: Cib) -> Iterator[Problem]:
    if cib.properties.get("no-quorum-policy") == "ignore":
        what = "no-quorum-policy=ignore: a node that is cut off keeps or promotes a primary, and fences the others"
        yield report_risk(
            what, "run 'pcs property set no-quorum-policy=stop'; two nodes also need two_node or a witness"
        )
    for device in find_devices(cib):
        for name in listed_targets(device):
            if account.node(name) is None:
                node_names = ", ".join(member.known_as for member in account.members)
                what = f"the fencing device {device.get('id')} targets {name}, which is not a node of the cluster"
                yield report_risk(what, f"correct its pcmk_host_list or pcmk_host_map: the nodes are {node_names}")
    expects_sbd_everywhere = cib.root.find("resources//primitive[@type='fence_watchdog']") is None
    if expects_sbd_everywhere and seconds(cib.properties.get("stonith-watchdog-timeout")):
        for node in (node for node, host in account.hosts.items() if not host["sbd"]):
            what = (
                f"stonith-watchdog-timeout is set, but {node} has no sbd: the node would count as fenced while "
                "it is still running"
            )
            yield report_risk(what, "enable sbd on that node, and restart the cluster stack there")


def _check_database_resource(account: Account, cib: Cib, database: Database) -> Iterator[Problem]:
    name, clone = database.name, database.clone.get("id")
    if not cib.operation(database.primitive, "monitor", promoted=True)[0]:
        what = f"{name} has no monitor for the role Promoted: a crash of the primary would go unnoticed"
        yield report_risk(what, f"run 'pcs resource op add {name} monitor interval=15s role=Promoted'")
    source = pairs(database.primitive).get("master_ip")
    if source in {member.address for member in account.members} - {*map(address_of, cib.primitives.values())}:
        what = f"the master_ip of {name} is a node's own address {source}: no standby can follow another primary"
        yield report_risk(what, "set master_ip to a VIP that is colocated with the promoted role")
    if not is_true(cib.meta(database).get("notify", "")):
        yield report_risk(
            f"{clone} has no notifications, which its agent needs", f"run 'pcs resource meta {clone} notify=true'"
        )
    primary, answer = leading(account, name)
    streaming = {standby.lower() for standby in answer.get("standbys", ())}
    for member in account.members if answer.get("primary") else ():
        is_standby = member.name != primary and member.host and member.host.server(name)
        if is_standby and member.known_as.lower() not in streaming:
            what = f"no standby of {name} streams as {member.known_as}, so {member.name} is never promoted"
            yield report_risk(
                what, f"make the standby stream with application_name={member.known_as} in primary_conninfo"
            )


def _judge_on_fail(cib: Cib, database: Database) -> Iterator[Problem]:
    """Yield the operations of an instance and of its VIPs whose failure ends the service."""
    for primitive in (database.primitive, *find_addresses(cib, database).primary):
        for op in cib.list_operations(primitive):
            action, reaction = op.get("name"), op.get("on-fail", "")
            # A copy that cannot be demoted is stopped, and another copy is promoted.
            if reaction not in WITHOUT_RECOVERY or action == "notify" or (action, reaction) == ("demote", "stop"):
                continue
            what = (
                f"the {action} operation of {primitive.get('id')} has on-fail={reaction}: if it fails, Pacemaker "
                f"{WITHOUT_RECOVERY[reaction]}, which can prevent a failover"
            )
            is_usual = (action, reaction) == ("stop", "block")  # in the published examples for the agent pgsql
            yield report_risk(
                what, "remove on-fail from the operation and its defaults", "warning" if is_usual else "error"
            )


def judge_holds(account: Account, cib: Cib, database: Database) -> None:
    """Record in ``account.no_failover`` that maintenance or is-managed keeps Pacemaker from recovering an instance.

    This applies only to a cluster that is read from files; on live servers, ``status`` reports it.
    """
    for name, value in (cib.properties | cib.meta(database)).items():
        if account.files and name in HOLDS and is_true(value) != (name == "is-managed"):
            why = f"Pacemaker does not recover {database.name} while {name} is {value}"
            account.no_failover |= {member.name: why for member in account.members}


def _find_holds(cib: Cib) -> Iterator[Problem]:
    """Yield the temporary attributes and constraints that can block a failover."""
    for pair in cib.root.iter("nvpair"):
        name, value = pair.get("name", ""), pair.get("value", "")
        if name in HOLDS and is_true(value) != (name == "is-managed"):
            yield report_risk(
                f"{pair.get('id')} sets {name}={value}, which can prevent a failover", "remove it", "warning"
            )
    for name in (constraint.get("id", "") for constraint in cib.root.iterfind("constraints/*")):
        if name.startswith("cli-"):
            what = f"the leftover constraint {name} can prevent a failover"
            yield report_risk(what, "run 'crm_resource --clear' for its resource", "warning")


def judge_outcomes(account: Account, cib: Cib, database: Database, outcomes: Sequence[Outcome]) -> None:
    """Record in a surveyed cluster's ``account`` what crm_simulate's ``outcomes`` show to be wrong with an instance.

    These are no promotion at all, a VIP that does not follow the primary, and nodes whose loss leaves no primary or
    VIP.
    """
    relevant = [outcome for outcome in outcomes if outcome.database == database.name]
    primaries = {outcome.wanted: outcome.primary for outcome in relevant if not outcome.lost}
    if relevant and not any(primaries.values()):
        what = f"Pacemaker's scheduler promotes {database.name} on no node"
        account.risks.append(
            report_risk(what, "run 'crm_simulate --live-check --show-scores' to find the constraint")
        )
    addresses = [address.attrib["id"] for address in find_addresses(cib, database).primary]
    for outcome in (outcome for outcome in relevant if primaries[outcome.wanted]):
        astray = [name for name in addresses if outcome.primary not in outcome.nodes_of(name)]
        if not outcome.lost:
            account.risks += (
                report_risk(
                    f"{name} does not follow the primary of {database.name}, according to Pacemaker's scheduler",
                    f"run 'pcs constraint colocation add {name} with Promoted {database.clone.get('id')} INFINITY'",
                )
                for name in astray
            )
            account.unknown += (
                f"where {name} runs after a failover depends on where it ran before" for name in astray
            )
        elif (node := account.node(outcome.lost)) and not outcome.primary:
            account.no_failover[node] = f"Pacemaker's scheduler then promotes no copy of {database.name}"
        elif node and astray:
            account.no_failover[node] = f"Pacemaker's scheduler then doesn't run {astray[0]} on the primary's node"
