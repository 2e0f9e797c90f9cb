"""The proxies' VIP on the recommended pair: planned work breaks no transaction, and a fault moves that VIP."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.patience import HANGS_S
from tests.real.applications.programs import ensure_gitea
from tests.real.applications.servers import Gitea
from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, INSTANCE, NODES, UP_S, VIPS, RealLab, wait_for
from tests.real.pairs import RECOMMENDED, remove_keys, run_trial, start_pair
from tests.real.test_routed import HAS_NEW_ROWS, as_client
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.postgres.clients import POOLER_CONNECT_S
from tuchanka.stacks.pacemaker.render.fencing import name_commit_fence
from tuchanka.topology.load import parse
from tuchanka.trials.faults import network
from tuchanka.trials.faults.services import proxies
from tuchanka.trials.faults.targets import unfit

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

VIP, POOLED, UNPOOLED = VIPS[INSTANCE], 5532, 5632
PRIMARY_VIP = f'primary_vip = {{ name = "{INSTANCE}", address = "{VIP}" }}\n'
LISTED = remove_keys(RECOMMENDED, PRIMARY_VIP, reason="as with 'init --pooling transaction'")
LISTED += f'proxy.machines = {json.dumps(NODES)}\nproxy.pooling = "transaction"\ndatabases.forge.owner = "gitea"\n'
WITH_VIP = f'{LISTED}proxy.vip = "{VIP}"\n'
NEW_VIP = "192.168.89.113"
WITH_NEW_VIP = WITH_VIP.replace(VIP, NEW_VIP)
TOPOLOGY = parse(WITH_VIP, "pair.toml")
OMITTED = {"cut-from-cluster", "isolate-site", "cut-replication", "cut-witness", "latency", "packet-loss"}
"""The cuts of a node have directed tests here. The other faults leave the nodes connected."""
FAULTS = [
    fault.name
    for fault in (*proxies.FAULTS, *network.FAULTS)
    if fault.name not in OMITTED and not unfit(fault, TOPOLOGY, *TOPOLOGY.clusters)
]
PIN_COROSYNC = f"taskset --all-tasks --pid --cpu-list {min(os.sched_getaffinity(0))} $(pidof corosync)"
"""Corosync spins at real-time priority while it waits for the witness. Two nodes would take two cores."""
MAKE_OLDER = r"s/(Package: $ENV{PACKAGE}\n(?:.+\n)*?Version: .+)/$1~old/"
"""Changes only dpkg's record, so that apt installs the package again."""
COUNT_REPLACED = "ls -l /proc/[0-9]*/exe 2> /dev/null | grep -c '/bin/postgres (deleted)'"
AT_BEGIN = "aborted in command 4 "
PGBOUNCER, HAPROXY = f"proxy-pgbouncer@{INSTANCE}", f"proxy-haproxy@{INSTANCE}"
WATCH_ANSWERS = f"""
vip=$0
has_vip() {{ ip -oneline address show to $vip | grep -q .; }}
while read -t 0.05; [ $? -gt 128 ]; do
    began=$EPOCHREALTIME
    ! has_vip || ! timeout 0.2 bash -c ": < /dev/tcp/$vip/{POOLED}" 2> /dev/null || ! has_vip || echo $began
done
"""
"""Prints the times at which the node itself accepts a connection at the address $0, until its input ends."""
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}


@pytest.fixture(scope="module")
def pair(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    with start_pair(WITH_VIP, tmp_path_factory.mktemp("proxy-vip")) as lab:
        for statement in ("create user app password 'app'", "create database app owner app"):
            lab.sql(lab.primary, statement)
        subprocess.run(as_client(lab, "pgbench", "-iq", "-h", VIP, "-p", str(UNPOOLED)), check=True)
        yield lab


@pytest.fixture
def lab(pair: RealLab) -> Iterator[RealLab]:
    """A healthy pair whose proxies could both have the VIP; a failed test shows the journals."""
    if not pair.is_healthy():
        pair.run("up", seconds=UP_S)
    wait_for_offers(pair)
    yield pair
    for node in (node for node in NODES if pair.leaders(node)):
        journal = ("journalctl", "--no-pager", "-oshort-precise", "-n120", "--since=-4min", "--grep")
        sys.stdout.write(pair.execute(node, *journal, "prox|pgbouncer|pooler|lease|fenc|withdr|clos", status=None))


@pytest.fixture(scope="module")
def gitea(pair: RealLab) -> Iterator[Gitea]:
    if not shutil.which("micromamba"):
        pytest.skip("Gitea needs micromamba")
    printed = json.loads(pair.run("--json", "uri", INSTANCE, "--database", "forge").stdout)
    assert (printed["environment"]["PGHOST"], printed["environment"]["PGPORT"]) == (VIP, str(POOLED))
    printed["environment"]["PGDATABASE"] += "?binary_parameters=yes"  # as the manual advises
    with tempfile.TemporaryDirectory(prefix="tuchanka-apps-") as folder:  # a socket's path must be short
        application = Gitea(Path(folder, "gitea"), pair.paths.namespace_file)
        with application.install(ensure_gitea(), printed):
            yield application


def wait_for_offers(lab: RealLab) -> None:
    query = ("attrd_updater", "--query", "--all", "--name", f"proxy-{INSTANCE}")
    wait_for(
        lambda: lab.execute(NODES[0], *query, status=None).count('value="1"') == 2,
        "both proxies",
        seconds=60,
        every=0.5,
    )


def has_vip(lab: RealLab, node: str, vip: str = VIP) -> bool:
    return bool(lab.leaders(node)) and vip in lab.execute(node, "ip", "address", "show", "to", vip, status=None)


def find_holder(lab: RealLab, vip: str = VIP) -> tuple[str, str]:
    """Return the node with the VIP, and the other node."""
    (holder,) = wait_for(lambda: [node for node in NODES if has_vip(lab, node, vip)], "the VIP", every=0.2)
    return holder, next(node for node in NODES if node != holder)


def ask(lab: RealLab, query: str, port: int = POOLED, vip: str = VIP) -> str:
    """Ask with the settings that ``uri`` prints, which verify the certificate for the VIP."""
    authority = lab.folder / "secrets/ca.pem"
    target = f"host={vip} port={port} connect_timeout=10 sslmode=verify-full sslrootcert={authority}"
    psql = as_client(lab, "timeout", "20", "psql", "-XAtq", target, "-c", query)
    return subprocess.run(psql, stdout=subprocess.PIPE, text=True, check=False).stdout.strip()


def wait_for_writes(lab: RealLab, vip: str = VIP) -> None:
    write = "update pgbench_branches set bbalance = 0 returning 1"
    wait_for(lambda: ask(lab, write, vip=vip) == "1", "a commit through the VIP", seconds=60, every=0.5)


def switch_over(lab: RealLab) -> None:
    lab.run("switchover", INSTANCE, "--prewarm", "0")


def prepare_apply(lab: RealLab, text: str) -> tuple[str, ...]:
    """Write a topology beside Gitea's password file, and return the command that applies it."""
    file = StateFolder(lab.folder).topology_folder / "wanted.toml"
    file.write_text(text)
    return "--topology", str(file), "apply", "--yes", CLUSTER


def update_package(lab: RealLab, package: str) -> None:
    for node in NODES:
        lab.execute(node, "env", f"PACKAGE={package}", "perl", "-0pi", "-e", MAKE_OLDER, "/var/lib/dpkg/status")
    updated = json.loads(lab.run("update", CLUSTER, "--json", seconds=UP_S).stdout)["nodes"]
    assert [[change["package"] for change in updated[node]] for node in NODES] == [[package]] * 2


@contextmanager
def run_pgbench(
    lab: RealLab, *options: str, may_be_closed: bool = False, hosts: Sequence[str] = (VIP,)
) -> Iterator[None]:
    """Run clients without retries, none of which may get an error; with ``-C``, none keeps a connection.

    Clients that ``may_be_closed`` may fail, but only at the beginning of a transaction.
    """
    target = f"host={','.join(hosts)} port={POOLED} connect_timeout={POOLER_CONNECT_S}"
    bench = ("pgbench", "-nN", "-c4", "-j4", "-R8", "-T36000", "-Mextended", *options, target)
    with (
        tempfile.TemporaryFile("w+") as output,
        subprocess.Popen(as_client(lab, *bench), stdout=output, stderr=output) as clients,
    ):
        try:
            wait_for(lambda: ask(lab, HAS_NEW_ROWS, vip=hosts[0]) == "t", "the clients")
            yield
            clients.send_signal(signal.SIGALRM)  # as at the end of -T
            status = clients.wait(HANGS_S)
        finally:
            clients.kill()
        output.seek(0)
        said = output.read()
    if may_be_closed:
        assert all(AT_BEGIN in line for line in said.splitlines() if "error: client" in line), said
    else:
        assert not status, said
        assert "error" not in said, said


@contextmanager
def open_session(lab: RealLab, port: int, statement: str) -> Iterator[subprocess.Popen[str]]:
    """Give a psql that has run a statement whose answer has one line."""
    with subprocess.Popen(as_client(lab, "psql", "-XAt", "-h", VIP, "-p", str(port)), **PIPES) as psql:
        print(statement, file=psql.stdin, flush=True)
        assert "error" not in psql.stdout.readline()
        yield psql


@contextmanager
def expect_no_error(lab: RealLab, gitea: Gitea) -> Iterator[None]:
    """Run pgbench and Gitea, which keep their connections. The VIP must stay on its node."""
    holder, _ = find_holder(lab)
    with run_pgbench(lab), gitea.keep_posting():
        yield
    assert find_holder(lab)[0] == holder


@contextmanager
def expect_no_failed_transaction(lab: RealLab, gitea: Gitea) -> Iterator[None]:
    """Run clients that open a connection for each transaction, that keep theirs, and that have a pool."""
    with run_pgbench(lab, "-C"), run_pgbench(lab, may_be_closed=True), gitea.keep_posting():
        yield


def test_planned_switchovers_cause_no_error(lab: RealLab, gitea: Gitea) -> None:
    holder, _ = find_holder(lab)
    with expect_no_error(lab, gitea):
        for _ in NODES:  # the primary leaves the VIP's node once, and comes to it once
            primary = lab.primary
            switch_over(lab)
            assert (lab.primary != primary, find_holder(lab)[0]) == (True, holder)
    assert [(vip["role"], vip["nodes"]) for vip in lab.state()["vips"]] == [("proxy", [holder])]
    lab.run("plan")


def test_planned_restarts_for_a_setting_cause_no_error(lab: RealLab, gitea: Gitea) -> None:
    """The higher limit needs a switchover, and the lower limit a restart of the primary in place."""
    with expect_no_error(lab, gitea):
        for text, limit in ((f"{WITH_VIP}settings.max_connections = 120\n", "120"), (WITH_VIP, "100")):
            lab.run(*prepare_apply(lab, text), seconds=UP_S)
            assert [lab.sql(node, "show max_connections") for node in NODES] == [limit] * 2


@pytest.mark.parametrize("role", ["primary"])
def test_planned_minor_update_causes_no_error(lab: RealLab, gitea: Gitea, role: str) -> None:
    lab.run("update", CLUSTER, seconds=UP_S)  # the image may lack updates of the cluster software
    wait_for_offers(lab)
    if lab.in_role(role) != find_holder(lab)[0]:
        switch_over(lab)
    with expect_no_error(lab, gitea):
        update_package(lab, f"postgresql-{lab.version}")
    assert [lab.execute(node, "sh", "-c", COUNT_REPLACED, status=None) for node in NODES] == ["0", "0"]
    lab.run("status")


def test_planned_update_of_the_stack_breaks_no_transaction(lab: RealLab, gitea: Gitea) -> None:
    lab.run("update", CLUSTER, seconds=UP_S)
    with expect_no_failed_transaction(lab, gitea):
        update_package(lab, "sbd")
    lab.run("status")


def test_planned_standby_breaks_no_transaction(lab: RealLab, gitea: Gitea) -> None:
    holder, other = find_holder(lab)
    with expect_no_failed_transaction(lab, gitea):
        lab.run("standby", holder)
        assert find_holder(lab) == (other, holder)
        lab.run("unstandby", holder)


def test_planned_apply_that_restarts_pgbouncer_breaks_no_transaction(lab: RealLab, gitea: Gitea) -> None:
    for text in (f"{WITH_VIP}proxy.settings = {{ listen_backlog = 200 }}\n", WITH_VIP):
        before = {node: lab.execute(node, "systemctl", "show", "-PMainPID", PGBOUNCER) for node in NODES}
        with expect_no_failed_transaction(lab, gitea):
            lab.run(*prepare_apply(lab, text), seconds=UP_S)
        assert all(lab.execute(node, "systemctl", "show", "-PMainPID", PGBOUNCER) != before[node] for node in NODES)


def test_planned_work_is_refused_for_a_long_transaction(lab: RealLab) -> None:
    holder, _ = find_holder(lab)
    with open_session(lab, UNPOOLED, "begin;") as psql:
        lab.refuse("reboot", holder, code="proxy-not-drained")
        assert psql.communicate("commit;\n", HANGS_S)[0] == "COMMIT\n"
    assert has_vip(lab, holder)


def test_planned_reboots_break_no_transaction(lab: RealLab, gitea: Gitea) -> None:
    for node in find_holder(lab):
        with (
            expect_no_failed_transaction(lab, gitea),
            open_session(lab, UNPOOLED, "select 1;"),
            open_session(lab, POOLED, "select 1;"),
        ):
            lab.run("reboot", node, seconds=UP_S)
            assert not has_vip(lab, node)
    lab.run("status")


@pytest.mark.parametrize("unit", [PGBOUNCER, HAPROXY])
def test_planned_stop_of_a_proxy_moves_the_vip_for_good(lab: RealLab, unit: str) -> None:
    holder, other = find_holder(lab)
    with ExitStack() as stack:
        if unit == PGBOUNCER:
            stack.enter_context(run_pgbench(lab, "-C"))
        lab.execute(holder, "systemctl", "stop", unit)
        wait_for(lambda: has_vip(lab, other), "the VIP's move", seconds=60, every=0.2)
        wait_for_writes(lab)
    if unit == HAPROXY:
        lab.refuse("standby", other, code="proxy-not-drained")
    lab.execute(holder, "systemctl", "start", unit)
    wait_for_offers(lab)
    assert find_holder(lab) == (other, holder)


@pytest.mark.parametrize("role", ["standby", "primary"])
def test_fault_of_the_network_never_leaves_two_nodes_answering(lab: RealLab, role: str) -> None:
    if lab.in_role(role) != find_holder(lab)[0]:
        switch_over(lab)
    cut_off_holder(lab, VIP)


def cut_off_holder(lab: RealLab, vip: str) -> None:
    """The node with the VIP stops answering before the other node begins, and then rejoins."""
    holder, other = find_holder(lab, vip)
    with ExitStack() as stack:
        commands = (lab.argv_on(node, "bash", "-c", WATCH_ANSWERS, vip) for node in (holder, other))
        old, new = (stack.enter_context(subprocess.Popen(argv, **PIPES)) for argv in commands)
        assert float(old.stdout.readline())
        lab.run("fault", "inject", "cut-from-cluster", holder)
        wait_for(lambda: has_vip(lab, other, vip) and not has_vip(lab, holder, vip), "a move", seconds=60, every=0.5)
        wait_for_writes(lab, vip)
        on_old, on_new = ([*map(float, watch.communicate("", HANGS_S)[0].split())] for watch in (old, new))
    assert max(on_old) < min(on_new)
    fencing = lab.execute(other, "journalctl", "--boot", "--identifier=pacemaker-fenced")
    assert re.findall(rf"targeting {holder} using (\S+) returned 0", fencing)[-1:] == [name_commit_fence(holder)], (
        fencing
    )
    lab.run("fault", "heal")
    lab.run("up", seconds=UP_S)
    assert find_holder(lab, vip) == (other, holder)


def test_fault_of_the_power_fails_the_next_query_of_an_idle_client(lab: RealLab) -> None:
    holder, other = find_holder(lab)
    with open_session(lab, POOLED, "select 1;") as psql:
        lab.run("power-off", holder)
        wait_for_writes(lab)
        assert "connection to server was lost" in psql.communicate("select 1;\n", HANGS_S)[0]
    lab.run("up", seconds=UP_S)
    assert find_holder(lab) == (other, holder)


def test_fault_of_the_way_to_the_primary_moves_the_vip(lab: RealLab) -> None:
    holder, other = find_holder(lab)
    if lab.primary == holder:
        switch_over(lab)
    lab.run("fault", "inject", "cut-replication", holder)
    wait_for(lambda: has_vip(lab, other), "the VIP's move", seconds=60, every=0.5)
    wait_for_writes(lab)
    lab.run("fault", "heal")


@pytest.mark.parametrize("fault", FAULTS)
def test_trial_passes_with_one_node_answering(lab: RealLab, fault: str, tmp_path: Path) -> None:
    holder, other = find_holder(lab)
    if lab.primary != holder:  # a fault of a node hits the primary
        switch_over(lab)
    for node in NODES:
        lab.execute(node, "sh", "-ec", PIN_COROSYNC)
    lab.run("maintenance", "off", CLUSTER)  # without a command between them, three cuts are a flapping link
    trial = run_trial(lab, fault, tmp_path)
    assert (trial["recovered"], trial["unattended"], trial["lost"]) == (True, True, 0), trial["failures"]
    outcomes = {check["name"]: check["outcome"] for check in trial["checks"]}
    assert outcomes.get("VIPs") == (None if fault == "rogue-address" else "kept")
    history = map(json.loads, (tmp_path / "history.jsonl").read_text().splitlines())
    answering = {frozenset(event["nodes"]) for event in history if event["kind"] == "vip-holders"}
    assert frozenset({holder}) in answering
    assert frozenset(NODES) not in answering
    if fault in {"proxy-hung", "unlink"}:
        assert frozenset({other}) in answering


def kill_apply(lab: RealLab, text: str, *, after: str) -> None:
    running = lab.start(*prepare_apply(lab, text), "--prune")
    running.wait_for(lambda: running.says("✓", after), f"the step {after}")
    running.kill()
    sys.stdout.write(f"{running.output}\n")


def apply_under_load(lab: RealLab, text: str, *options: str, old: str, new: str) -> None:
    """Clients that know both addresses get no error, and only the new address is left."""
    with run_pgbench(lab, "-C", hosts=(old, new)):
        running = lab.start(*prepare_apply(lab, text), "--prune", *options)
        status = running.end()
        sys.stdout.write(f"{running.output}\n")
        assert not status
    assert_only_address(lab, new)


def assert_only_address(lab: RealLab, vip: str) -> None:
    shown = "".join(lab.execute(node, "ip", "-4", "-oneline", "address") for node in NODES)
    assert re.findall(rf"inet ((?:{VIP}|{NEW_VIP})/\d+)", shown) == [f"{vip}/24"]
    assert ask(lab, "select 1", POOLED, vip) == ask(lab, "select 1", UNPOOLED, vip) == "1"
    assert "nothing differs" in lab.run("plan").stdout


def test_planned_apply_changes_the_address_and_resumes_after_a_kill(lab: RealLab) -> None:
    with open_session(lab, UNPOOLED, "select 1;") as psql:
        apply_under_load(lab, WITH_NEW_VIP, old=VIP, new=NEW_VIP)
        assert "administrator command" in psql.communicate("select 1;\n", HANGS_S)[0]
    kill_apply(lab, WITH_VIP, after="interim VIP")
    lab.run(*prepare_apply(lab, WITH_VIP), "--resume", "--prune", seconds=UP_S)
    assert_only_address(lab, VIP)


def test_fault_of_the_power_while_both_addresses_are_served_and_a_revert(lab: RealLab) -> None:
    holder, other = find_holder(lab)
    if lab.primary != holder:
        switch_over(lab)
    kill_apply(lab, WITH_NEW_VIP, after="new VIP")
    assert [ask(lab, "select 1", port, vip) for vip in (VIP, NEW_VIP) for port in (POOLED, UNPOOLED)] == 4 * ["1"]
    lab.run("power-off", holder)
    wait_for_writes(lab)
    assert not has_vip(lab, other, NEW_VIP)
    lab.run("up", seconds=UP_S)
    lab.run(*prepare_apply(lab, WITH_VIP), "--revert", "--prune", seconds=UP_S)
    assert_only_address(lab, VIP)


def test_fault_of_the_network_once_the_cib_has_the_new_address_and_a_revert(lab: RealLab) -> None:
    kill_apply(lab, WITH_NEW_VIP, after="share")
    cut_off_holder(lab, NEW_VIP)
    wait_for_offers(lab)
    apply_under_load(lab, WITH_VIP, "--revert", old=NEW_VIP, new=VIP)


def test_planned_apply_removes_and_adds_the_vip(lab: RealLab) -> None:
    lab.refuse(*prepare_apply(lab, LISTED), code="needs-prune")
    lab.run(*prepare_apply(lab, LISTED), "--prune", seconds=UP_S)
    assert not any(has_vip(lab, node) for node in NODES)
    lab.run(*prepare_apply(lab, WITH_VIP), seconds=UP_S)
    assert ask(lab, "select 1") == ask(lab, "select 1", UNPOOLED) == "1"
    lab.run("plan")
    lab.run("status")
