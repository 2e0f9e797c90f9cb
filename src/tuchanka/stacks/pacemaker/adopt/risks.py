"""Mistakes in a cluster made by hand that a topology has no key for. Pure."""

from collections.abc import Iterator

from tuchanka.stacks.common.survey import Account, Risk, firewalls, leading
from tuchanka.stacks.pacemaker.adopt.cib import Cib, Database, is_true, pairs, seconds, targets
from tuchanka.stacks.pacemaker.adopt.corosync import Corosync, read_corosync

STACK = ("corosync", "corosync-qdevice", "pacemaker")
"""Units; each starts the first."""


def risks(account: Account, corosync: Corosync, cib: Cib) -> Iterator[Risk]:
    """Yield all of them."""
    yield from _of_names(account, corosync)
    yield from _of_corosync(account, corosync)
    yield from _of_boot(account)
    yield from firewalls(account, corosync.places, [database.port for database in cib.databases])
    yield from _of_fencing(account, cib)
    for database in cib.databases:
        yield from _of_database(account, cib, database)


def _of_names(account: Account, corosync: Corosync) -> Iterator[Risk]:
    """Corosync resolves names when it starts, so a cluster that runs may not come back."""
    for node, host in account.hosts.items():
        for member in account.members:
            place = corosync.places[member.known_as]
            address = host.resolve(place)
            if address != member.address:
                means = f"is {address}" if address else "can't be resolved"
                what = f"{place} of corosync.conf {means} on {node}: after a start of corosync that node stays alone"
                yield Risk(what, f"give it {member.address} in /etc/hosts there, and no other address")
        if not (witness := corosync.witness):
            continue
        if not host.resolve(witness):
            what = f"the witness {witness} can't be resolved on {node}: a new connection gets no vote"
            yield Risk(what, "put it into /etc/hosts there, or its address into corosync.conf")
        elif host[f"knock {witness} {corosync.witness_port}"]:
            what = f"{node} can't reach port {corosync.witness_port} of the witness {witness}"
            yield Risk(what, "see that corosync-qnetd runs, and let it through the firewall")


def _of_corosync(account: Account, corosync: Corosync) -> Iterator[Risk]:
    alone = corosync.witness or corosync.tie_breaker or corosync.number("quorum.two_node", 0)
    if len(corosync.nodes) == 2 and not alone:
        yield Risk(
            "neither of the two nodes has quorum alone", "add a quorum device, or two_node: 1 in corosync.conf"
        )
    views = {node: read_corosync(host["corosync"], host["cmap"]) for node, host in account.hosts.items()}
    running = {node: {*map(account.node, view.joined)} for node, view in views.items() if view.joined}
    for node, hears in running.items():
        if unheard := [other for other in running if other > node and other not in hears]:
            what = f"corosync runs on {node} and on {' and '.join(unheard)}, and they don't hear each other"
            yield Risk(what, "let its UDP port (5405) through the firewall, and compare /etc/corosync/authkey")
    for node, host in account.hosts.items():
        written = read_corosync(host["corosync"])
        for key in ("totem.cluster_name", "totem.token", "totem.consensus", "quorum.device.net.host"):
            if key in written.keys and written.keys[key] != corosync.keys.get(key):
                what = f"corosync.conf on {node} has {key} = {written.keys[key]}, which the cluster doesn't run with"
                yield Risk(what, "make that file the same on all nodes, then 'corosync-cfgtool -R'", "warning")


def _of_boot(account: Account) -> Iterator[Risk]:
    for node, host in account.hosts.items():
        if (units := host["on boot"].split()) and "pacemaker" not in units:
            what = f"Corosync starts on boot on {node}, and Pacemaker doesn't: after a fencing it holds up the VIP"
            yield Risk(what, f"'systemctl disable {' '.join(units)}' there, or enable pacemaker, too")


def _of_fencing(account: Account, cib: Cib) -> Iterator[Risk]:
    if cib.properties.get("no-quorum-policy") == "ignore":
        what = "no-quorum-policy=ignore: a node that is cut off keeps or promotes a primary, and fences the others"
        yield Risk(what, "'pcs property set no-quorum-policy=stop'; two nodes need two_node or a witness for that")
    for device in cib.devices:
        for name in targets(device):
            if account.node(name) is None:
                known = ", ".join(member.known_as for member in account.members)
                what = f"the fencing device {device.get('id')} is for {name}, and there is no such node"
                yield Risk(what, f"correct its pcmk_host_list or pcmk_host_map: the nodes are {known}")
    everywhere = cib.root.find("resources//primitive[@type='fence_watchdog']") is None
    if everywhere and seconds(cib.properties.get("stonith-watchdog-timeout")):
        for node in (node for node, host in account.hosts.items() if not host["sbd"]):
            what = f"stonith-watchdog-timeout is set, and {node} has no sbd: it would count as fenced, and run on"
            yield Risk(what, "enable sbd there, and restart the cluster on that node")


def _of_database(account: Account, cib: Cib, database: Database) -> Iterator[Risk]:
    name, clone = database.name, database.clone.get("id")
    if not cib.operation(database.primitive, "monitor", promoted=True)[0]:
        what = f"{name} has no monitor for the role Promoted: a primary that has crashed isn't noticed"
        yield Risk(what, f"'pcs resource op add {name} monitor interval=15s role=Promoted'")
    meta = pairs(cib.root, "rsc_defaults/meta_attributes") | pairs(database.clone, "meta_attributes")
    if not is_true(meta.get("notify", "")):
        yield Risk(f"{clone} has no notifications, which its agent needs", f"'pcs resource meta {clone} notify=true'")
    primary, answer = leading(account, name)
    streaming = {standby.lower() for standby in answer.get("standbys", ())}
    for member in account.members if answer.get("primary") else ():
        if member.name != primary and member.host and member.host.server(name):
            if member.known_as.lower() in streaming:
                continue
            what = f"no standby of {name} streams as {member.known_as}, so {member.name} is never promoted"
            yield Risk(what, f"see that it streams, with application_name={member.known_as} in primary_conninfo")
