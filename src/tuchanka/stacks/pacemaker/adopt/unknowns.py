"""What affects a failover in a CIB or in corosync.conf, and is not understood. Pure.

The lists here name what is understood or has no effect on a failover; everything else is reported.
"""

import re
from collections.abc import Iterator, Mapping

from tuchanka.stacks.pacemaker.adopt.addresses import (
    PLAIN,
    address_of,
    find_addresses,
    find_loose_addresses,
    prerequisites,
)
from tuchanka.stacks.pacemaker.adopt.cib import Cib, Database, agent_of, is_promotable, pairs, resource_ids, seconds
from tuchanka.stacks.pacemaker.adopt.corosync import Corosync
from tuchanka.stacks.pacemaker.adopt.fencing import find_devices
from tuchanka.stacks.pacemaker.adopt.installed import has_own_agent
from tuchanka.stacks.pacemaker.adopt.simulation import HOLDS, find_changing_constraints

PROPERTIES = re.compile(
    r"have-watchdog|dc-(version|deadtime)|cluster-(infrastructure|name|recheck-interval|ipc-limit|delay)|enable-acl"
    r"|stonith-(enabled|watchdog-timeout|timeout|action|max-attempts)|last-lrm-refresh|no-quorum-policy|fence-reaction"
    r"|symmetric-cluster|placement-strategy|start-failure-is-fatal|concurrent-fencing|pe-\w+-series-max"
    r"|(batch|migration|node-action)-limit|load-threshold|default-resource-stickiness|expected-quorum-votes"
    r"|stop-orphan-\w+|shutdown-escalation|election-timeout|join-\w+-timeout"
)
DELAYS = frozenset({"priority-fencing-delay", "transition-delay", "crmd-transition-delay"})
QUORUM = re.compile(
    r"quorum\.(provider|two_node|wait_for_all|auto_tie_breaker(_node)?|last_man_standing_window|cancel_wait_for_all"
    r"|device\.(votes|timeout|sync_timeout|net\..*|heuristics\.(timeout|sync_timeout|interval|exec_.*)))"
)
"""The keys that the topology has, or that don't decide about the loss of one node."""
META = re.compile(
    r"(promotable|notify|interleave|ordered|priority|critical|description|requires|resource-stickiness"
    r"|migration-threshold|failure-timeout|(promoted|master|clone)(-node)?-max)=.*"
    r"|target-role=(started|promoted|master)|globally-unique=false|multiple-active=stop_(start|unexpected)"
    r"|clone-min=[01]|allow-migrate=false",
    re.IGNORECASE,
)
OPERATION = re.compile(
    r"(id|name|interval|timeout|role|enabled|description|record-pending|interval-origin)=.*|start-delay=0\D*"
    r"|on-fail=(restart|fence|standby|demote|ignore|block|stop)"
)
PARAMETERS = re.compile(
    r"(bindir|pgdata|datadir|pghost|pgport|system_user|start_opts?|recovery_template|pgctl|psql|pgdba|pglibs|pgdb"
    r"|config|logfile|socketdir|tmpdir|rep_mode|node_list|master_ip|repuser|primary_conninfo_opt|monitor_\w+"
    r"|(restore|archive_cleanup)_command|replication_slot_name|check_wal_receiver|stop_escalate\w*|maxlag"
    r"|restart_on_promote|crm_attr_timeout)=.*|xlog_check_count=3",
    re.DOTALL,
)


def find_unknowns(corosync: Corosync, cib: Cib, helpers: Mapping[str, str]) -> Iterator[str]:
    """Yield a sentence for each; ``helpers`` are the settings of those that ``apply`` has installed."""
    yield from _of_quorum(corosync)
    for name, value in sorted(cib.properties.items()):
        if not (PROPERTIES.fullmatch(name) or name in HOLDS or (name in DELAYS and not seconds(value))):
            yield f"the cluster property {name} is {value}"
    ours = [*cib.root.iterfind("crm_config"), *cib.root.iterfind("rsc_defaults"), *cib.root.iterfind("op_defaults")]
    ours += [*find_devices(cib), *(database.clone for database in cib.databases)]
    for group in (group for element in ours for group in element.iterfind(".//*[rule]")):
        yield f"the values in {group.get('id')} depend on a rule"
    for database in cib.databases:
        yield from _of_agent(cib, database, helpers)
        yield from _of_surroundings(cib, database)
        yield from _find_unknown_options(cib, database)


def _find_unknown_options(cib: Cib, database: Database) -> Iterator[str]:
    """Yield the agent's parameters, and the meta-attributes and operations' options of an instance and its VIPs."""
    for key, value in pairs(database.primitive).items():
        if not PARAMETERS.fullmatch(f"{key}={value}"):
            yield f"{database.name} has the parameter {key}"
    for primitive in (database.primitive, *find_addresses(cib, database).primary):
        name, meta = primitive.get("id"), pairs(cib.root, "rsc_defaults/meta_attributes")
        for holder in cib.root.iterfind("resources//*"):
            if primitive in holder.iter("primitive"):
                meta |= pairs(holder, "meta_attributes")
        for key, value in meta.items():
            if key not in HOLDS and not META.fullmatch(f"{key}={value}"):
                yield f"{name} has the meta-attribute {key}={value}"
        for op in cib.list_operations(primitive):
            for key, value in op.items():
                if not OPERATION.fullmatch(f"{key}={value}"):
                    yield f"the {op.get('name')} operation of {name} has {key}={value}"


def _of_quorum(corosync: Corosync) -> Iterator[str]:
    usual = {"0", "off", "net"}
    for key, value in sorted(corosync.keys.items()):
        if key == "quorum.expected_votes":
            is_known = value in {str(len(corosync.nodes) + votes) for votes in (0, corosync.witness_votes)}
        elif key.endswith(".quorum_votes"):
            is_known = value == "1"
        else:
            is_known = not key.startswith("quorum.") or bool(QUORUM.fullmatch(key)) or value in usual
        if not is_known:
            yield f"corosync.conf has {key} = {value}, which changes who has quorum"


def _of_agent(cib: Cib, database: Database, helpers: Mapping[str, str]) -> Iterator[str]:
    name, meta = database.name, cib.meta(database)
    if database.primitive.get("provider") != "heartbeat" and not has_own_agent(helpers, database):
        yield f"{name} has the agent {agent_of(database.primitive)}, which may differ from the stock agent"
    if not database.is_paf and (mode := pairs(database.primitive).get("rep_mode", "none")) not in {"sync", "async"}:
        yield f"{name} has rep_mode={mode}, so its agent doesn't manage replication"
    for key in ("promoted-max", "master-max", "clone-node-max"):
        if meta.get(key, "1") != "1":
            yield f"{database.clone.get('id')} has {key}={meta[key]}"
    if meta.get("requires", "fencing") not in {"fencing", "unfencing"}:
        yield f"{name} has requires={meta['requires']}, so a promotion may not wait for fencing"


def _of_surroundings(cib: Cib, database: Database) -> Iterator[str]:
    """Yield the resources and constraints on which the promotion or the clients' address depends."""
    addresses = find_addresses(cib, database).primary
    needed = prerequisites(cib, {*database.ids, *(address.attrib["id"] for address in addresses)})
    running = (top for top in cib.root.iterfind("resources/clone") if not is_promotable(top))
    everywhere = {name for clone in running for name in resource_ids(clone)}
    for name, primitive in cib.primitives.items():
        if name in needed - everywhere - {database.name} and primitive.get("type") not in PLAIN:
            yield f"a failover of {database.name} waits for {name} ({agent_of(primitive)}), for an unknown time"
    if addresses and not address_of(addresses[0]):
        yield f"{addresses[0].get('id')} has no IPv4 address, so {database.name} has no primary_vip"
    for loose in () if addresses else find_loose_addresses(cib):
        yield f"the address {loose.get('id')} is colocated with nothing; it may be meant for {database.name}"
    tops = [ids for ids in map(resource_ids, cib.root.iterfind("resources/*")) if ids & needed]
    for constraint, cause in find_changing_constraints(cib):
        named = {constraint.get("rsc"), *(ref.get("id") for ref in constraint.iter("resource_ref"))}
        is_tag = not named <= {None, *resource_ids(cib.root)}
        if constraint.get("rsc-pattern") or is_tag or any(named & ids for ids in tops):
            yield f"the constraint {constraint.get('id')} depends on {cause}"
