"""What a thorough look finds against a copy, and what it means for a failover and for a switchover."""

import io
import json
from dataclasses import replace
from typing import Any

import pytest
from rich.console import Console

from tests.findings import list_reported_problems, problems
from tests.refusals import raises_code
from tests.stacks.pacemaker.views import CLUSTER, A, B, healthy, primary, standby, view
from tests.stacks.pacemaker.views import look as looked
from tuchanka.base.errors import DeploymentError, SwitchoverRefused
from tuchanka.cluster.alarms import judge_alarms, measure_cluster, measure_clusters
from tuchanka.cluster.health import UNCHECKED, carry_over_checks, describe_pending_restarts
from tuchanka.cluster.promotability import find_promotion_obstacles
from tuchanka.cluster.state import ClusterState
from tuchanka.postgres.dependencies import parse_inventory
from tuchanka.postgres.readiness import read_facts
from tuchanka.stacks.common.copies import read_answers
from tuchanka.stacks.common.readiness import last_words
from tuchanka.stacks.pacemaker.observe.pairs import KeeperReport
from tuchanka.stacks.pacemaker.observe.readiness import (
    Inspected,
    findings,
    read_constraints,
    read_inspected,
    read_places,
)
from tuchanka.stacks.pacemaker.observe.reports import NodeReport, join_reports, read_report
from tuchanka.stacks.pacemaker.observe.state import Constraint
from tuchanka.stacks.pacemaker.operate.switchover import choose_standby
from tuchanka.stacks.pacemaker.restore.needs import refuse_forbidden
from tuchanka.topology.failover import Synchronous
from tuchanka.ui.tui.cluster_state import state_view

SETTINGS = {"max_connections": 100, "max_wal_senders": 20}
PLAIN = {"version": 170000, "paused": False, "replayed_at": "2026-12-20 20:31:07", "delay_s": 0, "streams": True}
BAN = Constraint("cli-ban-krogan2-clone-on-tuchanka2b", "krogan2-clone", B, forbids=True)


def answer(node: str, **changes: Any) -> str:
    facts = {**PLAIN, "in_recovery": node == B, "settings": SETTINGS, "holders": [], "slots": [], **changes}
    return json.dumps(facts)


def inspected(node: str, wrong: list[Any], missing: list[str], no_wal: str = "", **changes: Any) -> Inspected:
    told = {name: changes.pop(name, None) for name in ("target", "listens")}
    files = {"wrong": wrong, "missing": missing, "no_wal": no_wal or None, **told}
    return Inspected(read_facts(answer(node, **changes), json.dumps(files)))


def seen(node: str = B, found: Inspected | None = None, **changes: Any) -> ClusterState:
    looks = healthy()
    for name, look in looks.items():
        looks[name] = replace(look, inspected={"krogan2": inspected(name, [], [])})
    if found:
        looks[node] = replace(looks[node], inspected={"krogan2": found})
    looks[node] = replace(looks[node], **changes)
    return join_reports(CLUSTER, looks)


def holder(seconds: int) -> dict[str, Any]:
    return {"pid": 7, "user": "ann", "program": "psql", "since_s": seconds}


HBA = {"file": "/etc/postgresql/17/krogan2/pg_hba.conf", "line": 27, "error": "invalid CIDR mask"}
# node, what is found there, its kind, words of it; whether a switchover is refused
FOUND = [
    (B, inspected(B, [], [], paused=True), "paused", "last replayed commit is from 2026-12-20 20:31:07 UTC", True),
    (B, inspected(B, [], [], settings={"max_connections": 50}), "settings", "50, the primary has 100", True),
    (B, inspected(B, [], [], delay_s=3600), "delayed", "delays WAL replay by 3600 s", True),
    (B, inspected(B, [], [], holders=[holder(40)]), "query", "a query of ann", False),
    (B, inspected(B, [HBA], []), "configuration", "pg_hba.conf, line 27: invalid CIDR mask", True),
    (A, inspected(A, [HBA], []), "configuration", "would not start again", True),
    (A, inspected(A, [], ["my_audit"]), "library", "the library my_audit", True),
    (B, Inspected(logins={A: "password authentication failed"}), "password", f"could not stream from {A}", True),
    (B, Inspected(logins={A: "no password supplied"}), "password", "copy /var/lib/postgresql/.pgpass", True),
    (B, Inspected(logins={A: 'role "replicator" is not permitted to log in'}), "password", "replicator login", True),
    (
        B,
        Inspected(logins={A: "number of requested standby connections exceeds max_wal_senders (currently 20)"}),
        *("refused", "disconnect WAL clients", True),
    ),
    (B, Inspected(logins={A: "timeout expired"}), "network", f"from {A}, although a server is running there", True),
    (B, Inspected(gone="/data", logins={A: "no password supplied"}), "data", "has no data: /data is empty", True),
    (A, inspected(A, [], [], no_wal="0000000000000007"), "wal", "WAL segment was deleted (…0000000000000007)", False),
    (A, Inspected(unit="postgresql.service"), "boot", "'systemctl disable postgresql.service' on that node", False),
    (B, Inspected(free=10, disk=1000), "room", "10 B free on its disk", True),
    (B, Inspected(free=10, disk=1000, mount="/wal"), "room", "10 B free on /wal", True),
    (A, Inspected(foreign="/data/postgresql.conf.bak"), "file", "/data/postgresql.conf.bak", False),
    (A, inspected(A, [], [], pending=["port"]), "configuration", "port was changed", True),
    (A, inspected(A, [], [], listens="localhost"), "configuration", "listen_addresses = 'localhost'", True),
    (
        A,
        inspected(A, [], [], target="recovery_target_xid = '9'"),
        "configuration",
        "would stop WAL replay early",
        True,
    ),
    (A, Inspected(refusal="WAL streaming"), "configuration", "would not start again: WAL streaming", True),
    (A, Inspected(mode="755"), "configuration", "has mode 755", True),
    (A, inspected(A, [], [], read_only=True), "read-only", "refuses writes", False),
    (A, inspected(A, [], [], sync_names="nobody"), "commits", "requires 1 of these standbys, and has 0", False),
    (A, inspected(A, [], [], sync_names="any 2 (a, b)", sync_standbys=1), "commits", "requires 2 of these", False),
    (B, inspected(B, [], [], sorts=["shop"]), "sorting", "wrong results from indexes", True),
    (A, inspected(A, [], [], sorts=["a", "b", "c"]), "sorting", "the database a (and 2 more) was", False),
    (B, Inspected(no_files="/data"), "room", "running out of inodes on /data", True),
    (B, Inspected(removes=True), "memory", "RemoveIPC=no", True),
    (B, Inspected(strange=("192.0.2.3",)), "address", "can't hold the address 192.0.2.3", True),
    (B, Inspected(places=tuple(read_places("/var/lib/x\n"))), "disk", "no longer writable (/var/lib/x)", True),
    (A, Inspected(places=tuple(read_places("9 /dev/shm\n"))), "room", "only 9 B free on /dev/shm", False),
    (B, Inspected(certificate="Dec 24 2026"), "certificate", "expires on Dec 24 2026", False),
]


def test_nothing_is_found_against_copies_that_are_ready():
    state = seen()
    assert [copy.found for copy in state.instances[0].copies] == [(), ()]
    assert list(find_promotion_obstacles(state, "krogan2", state.instances[0].copies[1])) == []
    assert problems(state, CLUSTER) == ()


@pytest.mark.parametrize(("node", "found", "kind", "words", "refused"), FOUND)
def test_each_finding_is_a_problem_an_alarm_and_a_word_to_a_switchover(
    node: str, found: Inspected, kind: str, words: str, refused: bool
):
    state = seen(node, found)
    copy = state.instances[0].copy(node)
    assert copy is not None
    assert [one.code for one in copy.found] == [kind]
    (problem,) = problems(state, CLUSTER)
    assert problem.startswith(f"krogan2 on {node} ")
    assert words in problem
    on = [(one.alarm.name, one.about) for one in judge_alarms(measure_cluster(CLUSTER, state, {})) if one.on]
    assert on == [("CommitsBlocked", "krogan2") if kind == "commits" else ("NotReady", f"krogan2 on {node}")]
    if refused:
        with pytest.raises(SwitchoverRefused, match=r"krogan2"):
            choose_standby(state, CLUSTER.instance("krogan2"))
    else:
        assert choose_standby(state, CLUSTER.instance("krogan2")).target == B


def test_what_keeps_a_server_from_starting_is_named_once():
    both = replace(inspected(A, [], ["my_audit"]), refusal='could not access file "my_audit"')
    assert len(problems(seen(A, both), CLUSTER)) == 1
    assert problems(seen(A, inspected(A, [], [], listens="127.0.0.1, *")), CLUSTER) == ()


def test_a_short_query_and_a_little_delay_are_nothing():
    assert problems(seen(B, inspected(B, [], [], holders=[holder(3)])), CLUSTER) == ()


def test_a_slot_that_loses_wal_is_an_alarm_of_its_own():
    slot = {"name": "debezium", "type": "logical", "active": False, "status": "lost", "kept": None}
    state = seen(A, inspected(A, [], [], slots=[slot]))
    assert "the slot debezium" in problems(state, CLUSTER)[0]
    assert [one.alarm.name for one in judge_alarms(measure_cluster(CLUSTER, state, {})) if one.on] == ["SlotFailing"]


def test_a_resource_that_nobody_looks_after_is_a_problem_unless_all_are():
    for maintenance in (False, True):
        looks = healthy()
        for name, look in looks.items():
            assert look.crm is not None
            crm = replace(look.crm, unmanaged=frozenset({"krogan2"}), maintenance=maintenance)
            looks[name] = replace(look, crm=crm)
        found = problems(join_reports(CLUSTER, looks), CLUSTER)
        assert [line.startswith("krogan2 is not managed") for line in found] == [not maintenance]


def test_a_constraint_that_was_left_is_named_once_and_keeps_a_copy_from_taking_over():
    state = seen(B, None, constraints=(BAN,))
    (problem,) = problems(state, CLUSTER)
    assert problem.startswith(f"the leftover constraint {BAN.name} keeps krogan2-clone off {B}: ")
    with pytest.raises(DeploymentError, match=r"tuchanka2b can't take over: .*; then the cluster promotes it"):
        refuse_forbidden(state)
    with raises_code(SwitchoverRefused, "no-promotable-standby", "can't take over: the constraint cli-ban-"):
        choose_standby(state, CLUSTER.instance("krogan2"))


def test_a_server_that_refuses_its_administrator_is_alive_and_says_why():
    state = seen(
        A, None, sql={"krogan2": {"refused": "refuses the superuser's connection: sorry, too many clients already"}}
    )
    assert f"krogan2 on {A} refuses the superuser's connection: sorry, too many clients already" in problems(
        state, CLUSTER
    )


def test_of_a_primary_that_lets_nobody_in_the_standby_says_whether_it_streams():
    looks = healthy()
    looks[A] = replace(looks[A], sql={"krogan2": {"refused": "is running but can't be queried"}})
    for receives, wrong in (("streaming", 1), (None, 2)):
        looks[B] = replace(looks[B], sql={"krogan2": {**standby(), "receives": receives}})
        assert len(problems(join_reports(CLUSTER, looks), CLUSTER)) == wrong
    looks = healthy()
    looks[B] = replace(looks[B], sql={"krogan2": {"refused": "is running but can't be queried"}})
    assert problems(join_reports(CLUSTER, looks), CLUSTER) == (f"krogan2 on {B} is running but can't be queried",)


def test_a_standby_that_streams_is_not_missing_though_nobody_lets_the_administrator_in():
    said = 'psql: error: FATAL:  role "postgres" does not exist'
    for ends, missing in (("", True), ("\nstreams", False)):
        looks = healthy()
        for node, text in ((A, said), (B, said + ends)):
            looks[node] = replace(looks[node], sql=read_answers({"sql krogan2": text}))
        state = join_reports(CLUSTER, looks)
        on = {one.alarm.name for one in judge_alarms(measure_cluster(CLUSTER, state, {})) if one.on}
        assert ("StandbyMissing" in on) is missing


def test_a_standby_that_lets_nobody_in_before_a_transaction_ends_says_so_and_would_take_over():
    said = "FATAL:  the database system is not yet accepting connections\nDETAIL:  Consistent recovery state has not"
    looks = healthy()
    writes = {"pid": 7, "user": "ann", "since": "2026-12-20 02:00:00"}
    looks[A] = replace(looks[A], inspected={"krogan2": inspected(A, [], [], writes=writes)})
    for text, problem in (
        (
            f"{said}\nstreams",
            "was open on the primary, probably that of ann, pid 7",
        ),
        (said, f"krogan2 on {B} does not answer"),
    ):
        looks[B] = replace(looks[B], sql=read_answers({"sql krogan2": text}))
        state = join_reports(CLUSTER, looks)
        assert problem in problems(state, CLUSTER)[0]
    looks[B] = replace(looks[B], sql=read_answers({"sql krogan2": f"{said}\nstreams"}))
    state = join_reports(CLUSTER, looks)
    assert [one for one in judge_alarms(measure_cluster(CLUSTER, state, {})) if one.on] == []
    assert choose_standby(state, CLUSTER.instance("krogan2")).target == B


def test_room_and_files_that_are_left_are_no_finding():
    free = f"{1 << 30} /dev/shm\n{1 << 30} /run\n{1 << 30} /\n"
    assert list(read_places(free)) == []
    for inodes, no_files in (("0 0", ""), ("- -", ""), ("9000 1000", ""), ("9000 999", "/my data")):
        found = read_inspected({"disk krogan2": f"50 100 {inodes} /my data"})["krogan2"]
        assert (found.no_files, found.free) == (no_files, 50)


def test_without_the_primary_s_node_there_would_be_no_quorum():
    state = seen()
    two_of_three = replace(state, quorum=replace(state.quorum, votes=2))
    assert [one.code for one in find_promotion_obstacles(two_of_three, "krogan2", state.instances[0].copies[1])] == [
        "quorum"
    ]


def test_a_busy_host_is_no_loss_of_quorum():
    looks = {name: replace(one, quorum="") for name, one in healthy().items()}
    assert problems(join_reports(CLUSTER, looks), CLUSTER) == ()
    silent = join_reports(CLUSTER, dict.fromkeys((A, B), NodeReport("on", "armed", silent=True)))
    on = [one.alarm.name for one in judge_alarms(measure_clusters([(CLUSTER, silent)], {}, {})) if one.on]
    assert on == ["Unread"]


def test_findings_stay_until_the_next_thorough_look():
    thorough = seen(B, inspected(B, [], [], paused=True), constraints=(BAN,))
    quick = join_reports(CLUSTER, healthy())
    assert carry_over_checks(thorough, quick) == thorough


def test_a_standby_that_is_being_promoted_is_not_stopped():
    crm = replace(view(), roles={("krogan2", B): "Promoting"})
    state = join_reports(CLUSTER, {A: NodeReport("off", "absent"), B: replace(healthy()[B], crm=crm)})
    assert state.instance("krogan2").copy(B).role == "standby"


def test_checks_do_not_outlive_a_change_of_the_servers():
    while_off = join_reports(CLUSTER, healthy() | {B: NodeReport("off", "absent")})
    state = carry_over_checks(while_off, join_reports(CLUSTER, healthy()))
    assert [*find_promotion_obstacles(state, "krogan2", state.instance("krogan2").copy(B))] == [UNCHECKED]
    paused = seen(B, inspected(B, [], [], paused=True))
    assert carry_over_checks(paused, while_off).instance("krogan2").copy(B).found == ()


@pytest.mark.parametrize(
    ("change", "codes"),
    [
        ({"maintenance": True}, ["maintenance"]),
        ({"unmanaged": ("krogan2",)}, ["unmanaged"]),
        ({"unmanaged": ("krogan2s1-vip",)}, []),
    ],
)
def test_a_standby_is_not_ready_while_pacemaker_would_not_promote_it(change: dict[str, Any], codes: list[str]):
    state = replace(seen(), **change)
    obstacles = find_promotion_obstacles(state, "krogan2", state.instance("krogan2").copy(B))
    assert [obstacle.code for obstacle in obstacles] == codes


CONSTRAINTS = """<constraints>
 <rsc_location id="location-krogan2-clone" rsc="krogan2-clone" node="x" score="500"/>
 <rsc_location id="cli-ban-krogan2-clone-on-tuchanka2b" rsc="krogan2-clone" role="Promoted" node="tuchanka2b"
  score="-INFINITY"/>
 <rsc_location id="cli-prefer-krogan2-vip" rsc="krogan2-vip" role="Started"><rule id="r" score="INFINITY">
  <expression id="e" attribute="#uname" operation="eq" value="tuchanka2a" type="string"/></rule></rsc_location>
</constraints>"""


def test_only_what_commands_have_left_counts_among_the_constraints():
    assert read_constraints(CONSTRAINTS) == (
        BAN,
        Constraint("cli-prefer-krogan2-vip", "krogan2-vip", A, forbids=False),
    )
    assert read_constraints("") == ()


JOURNAL = """[5-1] 2026-12-20 20:15:40 UTC [9] LOG:  invalid CIDR mask in address "192.168.89.0/33"
[5-2] 2026-12-20 20:15:40 UTC [9] CONTEXT:  line 27 of configuration file "/etc/postgresql/17/krogan2/pg_hba.conf"
[6-1] 2026-12-20 20:15:40 UTC [9] FATAL:  could not load /etc/postgresql/17/krogan2/pg_hba.conf
[7-1] 2026-12-20 20:15:40 UTC [9] LOG:  database system is shut down"""


def test_the_last_words_of_a_server_are_those_that_ended_it():
    assert last_words(JOURNAL) == "FATAL: could not load /etc/postgresql/17/krogan2/pg_hba.conf"
    stopped = (
        "[1] LOG:  received fast shutdown request\n[2] FATAL:  terminating connection due to administrator command"
    )
    assert last_words(f"{JOURNAL}\n{stopped}") == ""
    assert last_words("") == ""


UNPROBED = Inspected(inventory=parse_inventory(""))


def test_answers_that_were_cut_short_are_none():
    shown = {
        "disk krogan2": "5 100 0 0 /data",
        "facts krogan2": '{"version": 17',
        f"login krogan2 {A}": "psql: error: connection failed: fe_sendauth: no password supplied",
    }
    refusal = {A: "fe_sendauth: no password supplied"}
    assert read_inspected(shown) == {"krogan2": replace(UNPROBED, logins=refusal, free=5, disk=100)}
    assert read_inspected({"disk krogan2": ""}) == {"krogan2": UNPROBED}


def test_a_standby_without_a_stream_quotes_what_its_primary_answered():
    said = (
        "could not receive data from WAL stream: ERROR:  requested WAL segment 000000010000000000000003 has already"
    )
    words = last_words(f"[9] FATAL:  {said} been removed")
    looks = healthy()
    looks[A] = looked(primary(state=None))
    for found, number in ((words, 2), ("", 1), ("FATAL: terminated", 1)):
        looks[B] = replace(looks[B], inspected={"krogan2": Inspected(last_words=found)})
        told = problems(join_reports(CLUSTER, looks), CLUSTER)
        assert len(told) == number
    assert "has already been removed" in words


def test_a_corosync_conf_that_was_changed_on_one_node_is_named():
    files = {A: "100\ntotem {\n  token: 400\n}", B: "200\ntotem {\n  token: 4000\n}"}
    looks = {
        name: replace(look, inspected={"krogan2": Inspected(corosync=files[name])})
        for name, look in healthy().items()
    }
    (problem,) = problems(join_reports(CLUSTER, looks), CLUSTER)
    assert problem.startswith(f"krogan2 on {B} may not rejoin after a reboot")
    assert f"differs from that of {A} (token: 4000)" in problem


def test_the_corosync_conf_of_a_reinstalled_node_is_no_model():
    found = {A: Inspected(corosync="200\nours"), B: Inspected(corosync="100\nexample", gone="/data")}
    looks = {name: replace(look, inspected={"krogan2": found[name]}) for name, look in healthy().items()}
    assert not [text for text in problems(join_reports(CLUSTER, looks), CLUSTER) if f"that of {B}" in text]


def test_the_fullest_disk_counts_and_a_server_that_starts_refuses_nobody():
    shown = {
        "disk krogan2": "50 100 0 0 /data\n50 100 0 0 /data\n1 10 0 0 /wal\n",
        f"login krogan2 {A}": "psql: error: connection failed: FATAL:  the database system is starting up",
        f"login krogan2 {B}": "",
    }
    assert read_inspected(shown) == {"krogan2": replace(UNPROBED, free=1, disk=10, mount="/wal", wal_room=40)}


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (
            "psql: error: connection failed: FATAL:  sorry, too many clients already",
            "sorry, too many clients already",
        ),
        ("psql: error: connection failed: fe_sendauth: no password supplied", "no password supplied"),
        ("psql:<stdin>:18: ERROR:  canceling statement due to statement timeout", "canceling statement due to"),
        ("psql: error: connection failed: FATAL:  the database system is starting up", ""),
    ],
)
def test_a_refusal_is_told_in_the_server_s_words(text: str, words: str):
    look = read_report(f"@@stack\nactive\nactive\n@@sql krogan2\n{text}\n")
    assert words in look.sql.get("krogan2", {}).get("refused", "")
    assert bool(words) is bool(look.sql)


def test_settings_that_wait_for_a_restart_are_named_and_are_no_fault():
    waits = seen(B, inspected(B, [], [], pending=["shared_buffers", "max_connections"]))
    said = "krogan2 on tuchanka2b has settings that are pending a restart: max_connections, shared_buffers"
    assert [*describe_pending_restarts(waits)] == [said]
    assert not problems(waits, CLUSTER)
    assert [*describe_pending_restarts(carry_over_checks(waits, join_reports(CLUSTER, healthy())))] == [said]
    console = Console(width=150, record=True, file=io.StringIO())
    console.print(state_view(waits, {}))
    assert said in console.export_text()


def test_a_role_that_commits_locally_is_reported_and_stops_no_operation():
    weak = {"name": "synchronous_commit", "value": "local", "source": "catalog", "role": "app", "database": None}
    looks = healthy() | {A: looked(primary(), inspected={"krogan2": inspected(A, [], [], durability=[weak])})}

    def observe(**changes: Any) -> ClusterState:
        return join_reports(replace(CLUSTER, instances=(replace(CLUSTER.instances[0], **changes),)), looks)

    synchronous = Synchronous(method="FIRST", count=1, other_site_first=False)
    state = observe(synchronous=synchronous)
    (line,) = list_reported_problems(state, CLUSTER)
    assert "'alter role app reset synchronous_commit'" in line
    (raised,) = (found for found in judge_alarms(measure_clusters([(CLUSTER, state)], {}, {})) if found.on)
    assert (raised.alarm.name, line in raised.causes) == ("CommitsAtRisk", True)
    assert problems(state, CLUSTER) == ()
    for intended in (observe(), observe(synchronous=synchronous, accept=("synchronous_commit",))):
        assert list_reported_problems(intended, CLUSTER) == ()


def test_a_replica_of_the_same_name_does_not_hide_a_disconnected_standby():
    state = join_reports(CLUSTER, healthy() | {B: looked(standby() | {"receives": None})})
    assert problems(state, CLUSTER) == (f"krogan2 on {B} is not streaming",)


def test_the_loss_of_a_pair_is_accepted_by_restore_and_not_by_a_score():
    crm = replace(view(), roles={("krogan2", B): "Unpromoted"}, scores={("krogan2", B): -1000})
    survivor = looked(standby(), crm=crm, keepers={"krogan2": KeeperReport(runs=True)})
    state = join_reports(CLUSTER, {A: NodeReport("off", "absent"), B: survivor})
    (reason,) = state.instances[0].copies[1].found
    assert reason.hint.endswith(f"'tuchanka restore {B} --force'")


def test_a_promotion_that_is_withheld_for_collations_does_not_advise_to_accept_a_loss():
    instance = seen().instance("krogan2")
    (copy,) = (replace(copy, score=-1) for copy in instance.copies if copy.node == B)
    found = findings(replace(instance, copies=(copy,)), copy, {B: inspected(B, [], [], sorts=["shop"])}, ())
    (withheld,) = (finding for finding in found if finding.code == "behind")
    assert "DATA.accepted-collation" in withheld.hint
