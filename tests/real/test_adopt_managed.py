"""Three clusters made by hand on stock servers are read, operated, and given tuchanka's timeouts and helpers.

Each test leaves its cluster healthy. With KEEP_BEDS=1 a bed that is there is used as it is, and stays.
"""

import json
import os
import re
import shlex
import shutil
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.manage.adopt.ours import with_our_timeouts
from tests.patience import until
from tests.real.bed.driver import BAR, BED, SERVERS, UNBAR, Bed, roles
from tests.real.test_single_server import Written, holds, kill_when, writing
from tuchanka.topology.instance import Instance
from tuchanka.topology.load import load

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

SCRIPTS = {"pair": "pair.sh", "pat": "patroni.sh", "trio": "trio.sh"}
"""A test that needs fewer clusters takes the first ones, since pytest shares a fixture by its parameter's index."""
on_each_stack = pytest.mark.parametrize("bed", ["pair", "pat"], indirect=True)
# Files, the configuration's version, and the next transaction id of each server: a row that changes takes one.
FINGERPRINT = """
find /etc /usr /opt /root /home /tmp /var/lib/corosync /var/lib/pacemaker/cib \
    -type f -printf '%p %s %C@\\n' | sort | cksum
cibadmin --query | head -n 1 | grep -o ' epoch="[0-9]*"'
etcdctl get /postgresql-common/17-main/config --write-out=fields | grep ModRevision
find /var/lib/postgresql -name '*.conf' -exec cksum {} +
for file in $(find /var/lib/postgresql -name postmaster.pid); do
    runuser -u postgres -- psql -h $(sed -n 5p $file) -p $(sed -n 4p $file) -Atc 'select pg_current_snapshot()'
done
"""
NEW = "tcp flags == syn"
HOSTS, HOSTS_BACK = "sed -i.was '%s' /etc/hosts", "mv /etc/hosts.was /etc/hosts"
PROPERTY = "crm_attribute --name %s --update %s"
TARGET = "crm_resource --resource ipmi_db3 --set-parameter pcmk_host_list --parameter-value %s"
DEMOTE = """cibadmin --modify --xml-text '<op id="pgsqld-demote-interval-0s" timeout="%s"/>'"""
PATRONICTL = "patronictl -c /etc/patroni/17-main.yml"
TTL = f"{PATRONICTL} edit-config --force -s ttl=%d"
ADD_TO_PATRONI = (
    f"{PATRONICTL} show-config | sed '/pg_hba:/{{p;s/pg_hba:/- %s/}}' | {PATRONICTL} edit-config --force --apply -"
)
VALUE = "sed -i '/VALUE/s/%s/%s/' /etc/patroni/17-main.vip; systemctl restart vip-manager@17-main"
MISTAKES = {
    "pair": [
        (HOSTS % "s/.* srv2$/127.0.1.1 srv2/", HOSTS_BACK, "srv2 of corosync.conf is 127.0.1.1 on srv2"),
        (
            PROPERTY % ("stonith-watchdog-timeout", "5s"),
            PROPERTY % ("stonith-watchdog-timeout", "10s"),
            "fencing outlasts the watchdog",
        ),
        (PROPERTY % ("dc-deadtime", "1s"), "crm_attribute --name dc-deadtime --delete", "first election"),
        (DEMOTE % "20s", DEMOTE % "120s", "demote includes a stop"),
    ],
    "trio": [
        (HOSTS % "/arbiter/d", HOSTS_BACK, "the witness arbiter can't be resolved on db3"),
        (TARGET % "db3", TARGET % "db3.example.com", "ipmi_db3 targets db3, which is not a node of the cluster"),
        ("systemctl enable corosync-qdevice", "systemctl disable corosync-qdevice", "starts at boot on db3"),
        (BAR % (5433, NEW), UNBAR, "db1 and db2 can't reach port 5433 of db3"),
    ],
    "pat": [
        (TTL % 25, TTL % 30, "lease over two tries"),
        (VALUE % ("pat3", "pat-3"), VALUE % ("pat-3", "pat3"), "vip-manager on pat3 has the value pat-3"),
        (BAR % (8008, NEW), UNBAR, "pat1 and pat2 can't reach port 8008 of pat3"),
    ],
}
"""What is done on the last node, what undoes it, and what 'check' says."""
LOCKOUTS = {
    "pair": (BAR % (22, ""), UNBAR, "can't be reached by SSH"),
    "pat": ("mv /etc/sudoers.d/admin /root", "mv /root/admin /etc/sudoers.d", "sudo is refused"),
}
"""What keeps tuchanka out of the last node, what undoes it, and what 'status' and 'adopt' say."""
SYNC = "sync --file-system / /var/lib/postgresql"
DIVERGE = """pkill -STOP -f '^postgres: .*walsender'
cd /; runuser -u postgres -- psql -c 'create table unsent as select generate_series(1, 1000)'"""
"""Writes WAL that no standby has; the pg_hba.conf of Patroni's cluster doesn't let pg_rewind in."""
DRILLS = '\n[drills]\nallow = ["switchover", "kill-postgres"]\n'
STARTS = "cat $(find /var/lib/postgresql -name postmaster.pid ! -path '*.before-*' | sort) | grep -E '^[0-9]{10}$'"
OTHERS = """cibadmin --query --xpath "//resources/*[@class='stonith' or @id='books-clone' or @id='front']"
cibadmin --query --scope constraints; true"""
IN_MAINTENANCE = "crm_attribute --name maintenance-mode --query --quiet | grep -q true"
MOMENTS = {
    "pair": (
        "test -e /etc/tuchanka/helpers.conf",
        "grep -q 'token_coefficient: 0' /etc/corosync/corosync.conf",
        IN_MAINTENANCE,
    ),
    "trio": (IN_MAINTENANCE,),
    "pat": (),
}
"""Where ``apply`` is killed: as soon as the command succeeds on the first node."""


@pytest.fixture(scope="module", params=SCRIPTS)
def bed(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bed]:
    if os.geteuid() != 0 or not shutil.which("socat"):
        pytest.skip("the servers need root and socat")
    made, keep = Bed(request.param, tmp_path_factory.mktemp("bed") / "my.toml"), os.environ.get("KEEP_BEDS")
    try:
        if not (keep and made.config.exists()):
            made.run(*BED, "up", *SERVERS[made.name].split())
            made.run(ROOT / "tests/real/bed" / SCRIPTS[made.name], made.config)

        def healthy() -> bool:
            adopted = made.adopt()
            made.file.write_text(adopted.stdout)
            return not (adopted.returncode or adopted.stderr) and made.json("status")[0]["healthy"]

        until(healthy, "a healthy cluster")
        yield made
    finally:
        if not keep:
            made.run(*BED, "down")


def primaries(bed: Bed) -> dict[str, str]:
    (state,) = bed.json("status")
    return {
        own["name"]: copy["node"] for own in state["instances"] for copy in own["copies"] if copy["role"] == "primary"
    }


def wait_for_failovers(bed: Bed, before: dict[str, str], lost: str) -> None:
    """Wait until each instance that had a primary has it on another node than ``lost``."""
    until(lambda: len(now := primaries(bed)) == len(before) and lost not in now.values(), "the failover")


def sql(bed: Bed, node: str, instance: Instance, statements: str) -> str:
    psql = f"runuser -u postgres -- psql -qAt -h {instance.paths.sockets} -p {instance.port}"
    return bed.on(node, f'{psql} -c "{statements}"').strip()


def add_rule(bed: Bed, instance: Instance, rule: str) -> None:
    """Append a line to each pg_hba.conf, and flush all manual changes, which a power cut would lose."""
    if bed.name == "pat":  # Patroni writes pg_hba.conf anew at each start and reload
        bed.on("pat1", ADD_TO_PATRONI % rule)
    for node in bed.nodes:
        bed.on(node, f"echo {rule} >> {instance.paths.config}/pg_hba.conf; {SYNC}")
        sql(bed, node, instance, "select pg_reload_conf()")


def operate(bed: Bed, *words: str) -> str:
    began, done = time.monotonic(), bed.tuchanka(*words)
    sys.stdout.write(f"$ {' '.join(words)} ({time.monotonic() - began:.0f} s)\n{done.stdout}{done.stderr}")
    return done.stdout


@pytest.fixture
def managed(bed: Bed, tmp_path: Path) -> Iterator[Bed]:
    own = Bed(bed.name, tmp_path / "managed.toml")
    own.file.write_text(f"managed = true\n{bed.file.read_text()}{DRILLS}")
    cluster, table = load(own.file).clusters[0], f"rows_{time.monotonic_ns()}"
    for name, node in primaries(own).items():
        sql(own, node, cluster.instance(name), f"create table {table} as select generate_series(1, 1000)")
    yield own
    (state,) = own.json("status")
    assert not state["problems"]
    count = f"select count(*) from {table}"  # noqa: S608 - our own name
    for instance in cluster.instances:
        assert {sql(own, node, instance, count) for node in instance.nodes} == {"1000"}


def test_status_agrees_with_the_stack(bed: Bed) -> None:
    if bed.name == "pat":
        listed = json.loads(bed.on("pat1", f"{PATRONICTL} list -f json"))
        theirs = [(member["Role"], member["Member"]) for member in listed]
    else:
        theirs = re.findall(r"pgsqlms\):\s+(\w+) (\w+)", bed.on(bed.nodes[0], "crm_mon --one-shot --show-detail"))
    words = {"Leader": "primary", "Promoted": "primary", "Replica": "standby", "Unpromoted": "standby"}
    assert roles(bed) == {node: words[role] for role, node in theirs}


@on_each_stack
def test_reading_changes_nothing(bed: Bed) -> None:
    cluster = load(bed.file).clusters[0]
    for name, node in primaries(bed).items():  # autovacuum's first analysis would take transaction ids
        own = cluster.instance(name)
        bed.on(node, f"cd /; runuser -u postgres -- vacuumdb -q --all --analyze -h {own.paths.sockets} -p {own.port}")
    before = [bed.on(node, FINGERPRINT) for node in bed.nodes]
    assert all(re.search(r"(epoch|ModRevision).*\n\d+:\d+:", text, re.DOTALL) for text in before)
    assert bed.adopt().stdout == bed.file.read_text()
    said = {
        "status": "healthy",
        "alarms": "alarm",
        "metrics": "tuchanka_vip_nodes",
        "diagram --live": "<svg",
        "check": "warning",
        "timing --all": "together",
        "plan": "nothing differs",
        "explain --since 1d": "promotion",
        "explain --since 0s": "no promotion",
    }
    for command, word in said.items():
        assert word in bed.tuchanka(*command.split(), check=False).stdout
    assert [bed.on(node, FINGERPRINT) for node in bed.nodes] == before
    for kept in (bed.file, *bed.file.parent.rglob("*.log")):
        assert not re.search("calvin|streams123|rep-pass", kept.read_text())


def test_mistakes_are_found(bed: Bed, tmp_path: Path) -> None:
    before, anew = bed.tuchanka("check", "--json", check=False).stdout, Bed(bed.name, tmp_path / "anew.toml")
    for do, undo, finding in MISTAKES[bed.name]:

        def found(finding: str = finding) -> bool:
            anew.file.write_text(anew.adopt().stdout)
            return finding in anew.tuchanka("check", "--json", check=False).stdout

        assert finding not in before
        with bed.meanwhile(bed.nodes[-1], do, undo):
            until(found, finding)
    until(lambda: bed.json("status")[0]["healthy"], "a healthy cluster")


@on_each_stack
def test_a_node_that_lets_nobody_in_is_one_line(bed: Bed) -> None:
    node, (do, undo, said) = bed.nodes[-1], LOCKOUTS[bed.name]
    with bed.meanwhile(node, do, undo):
        (state,), adopted = bed.json("status"), bed.adopt()
    (problem,) = state["problems"]
    assert problem.startswith(f"{node}: {said}")
    assert [seen["name"] for seen in state["nodes"] if seen["silent"]] == [node]
    assert adopted.returncode == 1
    assert said in adopted.stderr
    assert f"{node} = {{ address" in adopted.stdout


@pytest.mark.parametrize("bed", ["pair"], indirect=True)
def test_nothing_stays_on_a_node_whose_connection_is_cut_without_a_word(bed: Bed) -> None:
    node, ours = bed.nodes[-1], "grep -lsz '^TUCHANKA_RUN=' /proc/[0-9]*/environ; pgrep -f '[k]eeper '; true"
    with bed.start_tuchanka("mon") as watching:
        try:
            until(lambda: bed.on(node, ours), "the connection")
            with bed.meanwhile(node, BAR % (22, ""), UNBAR):
                until(lambda: not bed.on(node, ours), "the end of all that is ours")
        finally:
            watching.terminate()


@on_each_stack
def test_standby_and_maintenance(managed: Bed) -> None:
    node, name = managed.nodes[0], load(managed.file).clusters[0].name
    assert node not in json.loads(operate(managed, "--json", "standby", node))["primaries"].values()
    operate(managed, "unstandby", node)
    operate(managed, "maintenance", "on", name)
    assert "maintenance" in managed.tuchanka("switchover", next(iter(primaries(managed))), check=False).stderr
    operate(managed, "maintenance", "off", name)


def measure_and_explain(bed: Bed, instance: Instance, primary: str, cut: str, out: Path) -> None:
    """Have ``measure`` run the command that cuts the primary's power, and ``explain`` the failover."""
    sql(bed, primary, instance, "drop user if exists beats; create user beats superuser password 'beats123'")
    add_rule(bed, instance, "host all beats all md5")
    login = f"{instance.name} user=beats dbname=postgres"
    assert re.search(rf"{primary} +primary", bed.tuchanka("ready", login, check=False).stdout)
    measured = bed.tuchanka(
        "measure", login, "--yes", "--duration", "50s", "--run", cut, "--out", str(out), check=False
    )
    sys.stdout.write(f"{measured.stdout}predicted: {bed.json('timing')['predicted']['power-off']}\n")
    assert (out / "report.html").exists(), measured.stderr
    (successor,) = until(lambda: {*bed.json("status")[0]["vips"][0]["nodes"]} - {primary}, "the failover")
    told = [(line["who"], line["what"]) for line in bed.json("explain", "--since", "1h")[0]["happened"]]
    assert (successor, "declared a silent node lost") in told
    assert (successor, f"is the new primary of {instance.name}") in told
    assert (successor, "has the primary's VIP") in told


def test_a_power_loss_is_measured_explained_and_restored(bed: Bed, managed: Bed, tmp_path: Path) -> None:
    before, instances = primaries(managed), load(managed.file).clusters[0].instances
    first, instance = instances[0], instances[-1]
    node = "srv2" if bed.name == "pair" else before[instance.name]  # no node would take over from the tie breaker
    if before[first.name] != node:
        operate(managed, "switchover", first.name, "--to", node)
    cut = shlex.join((*BED, "off", node))
    if bed.name == "pat":
        cut = f"{shlex.join((*BED, 'console', node, 'sh', '-ec', DIVERGE))} && {cut}"
    measure_and_explain(bed, first, node, cut, tmp_path / "run")
    wait_for_failovers(managed, before, node)
    managed.run(*BED, "on", node)
    operate(managed, "restore", node)
    until(lambda: managed.json("status")[0]["healthy"], "a healthy cluster")
    assert managed.on(node, f"cat {instance.paths.data}.before-*/PG_VERSION")


@on_each_stack
def test_drills(managed: Bed, tmp_path: Path) -> None:
    cluster = load(managed.file).clusters[0]
    for instance in cluster.instances:
        add_rule(managed, instance, "host heartbeat heartbeat samenet scram-sha-256")
    if managed.name == "pair":  # check has an error about its tie breaker
        assert "auto_tie_breaker" in managed.tuchanka("test", "--yes", cluster.name, check=False).stderr
        return
    faults = ("--fault", "switchover", "--fault", "kill-postgres")
    operate(managed, "test", *faults, "--rounds", "1", "--yes", cluster.name, "--out", str(tmp_path / "run"))


@on_each_stack
def test_switchover(managed: Bed) -> None:
    name, source = next(iter(primaries(managed).items()))
    target = next(node for node in reversed(managed.nodes) if node != source)
    operate(managed, "switchover", name, "--to", target)
    assert primaries(managed)[name] == target


def admit_client(bed: Bed) -> dict[str, str]:
    """Create the client's role in the first instance, and return its options."""
    instance = load(bed.file).clusters[0].instances[0]
    primary = primaries(bed)[instance.name]
    if not sql(bed, primary, instance, "select to_regrole('clerk')"):
        sql(bed, primary, instance, "create user clerk password 'clerk'; grant all on schema public to clerk")
    add_rule(bed, instance, "host postgres clerk samenet scram-sha-256")
    return {"dbname": "postgres", "port": str(instance.port)}


def count_lost(bed: Bed, written: Written) -> int:
    instance = load(bed.file).clusters[0].instances[0]
    rows = sql(bed, primaries(bed)[instance.name], instance, "select seq from written")
    return len(written.acknowledged - {*map(int, rows.split())})


def lose_primary(bed: Bed, client: dict[str, str]) -> tuple[float, int]:
    """Cut the power of the first instance's primary, and restore it; return the outage and the lost commits."""
    instance = load(bed.file).clusters[0].instances[0]
    if bed.name == "pair" and primaries(bed)[instance.name] == "srv1":  # no node would take over from the tie breaker
        bed.tuchanka("switchover", instance.name)
    before = primaries(bed)
    node = before[instance.name]
    others = [other for other in bed.nodes if other != node]
    psql = f"runuser -u postgres -- psql -At -h {instance.paths.sockets} -p {instance.port}"
    writes = psql + """ -c "select 1 from pg_stat_activity where usename = 'clerk'" | grep -q 1"""  # noqa: S608
    with writing(bed, str(instance.primary_vip.address), **client) as written:
        bed.run(*BED, "off", node)
        until(lambda: any(holds(bed, other, writes)() for other in others), "the client on the new primary")
    wait_for_failovers(bed, before, node)
    lost = count_lost(bed, written)
    bed.run(*BED, "on", node)
    bed.tuchanka("restore", node)
    until(lambda: bed.json("status")[0]["healthy"], "a healthy cluster")
    return written.longest_s, lost


def write_topologies(bed: Bed, folder: Path) -> tuple[Bed, Bed]:
    """Return the managed cluster as it was found, and with tuchanka's timeouts and helpers."""
    found, ours = Bed(bed.name, folder / "found.toml"), Bed(bed.name, folder / "ours.toml")
    found.file.write_text(f"managed = true\n{bed.file.read_text()}")
    ours.file.write_text(with_our_timeouts(bed.name, bed.file.read_text()))
    return found, ours


def test_apply_brings_our_timeouts_and_helpers_and_takes_them_back(bed: Bed, tmp_path: Path) -> None:
    (found, ours), client, first = write_topologies(bed, tmp_path), admit_client(bed), bed.nodes[0]
    cluster = load(ours.file).clusters[0]
    apply = ("apply", "--yes", cluster.name)
    assert "nothing differs" in found.tuchanka(*apply).stdout
    sys.stdout.write(ours.tuchanka("plan", check=False).stdout)
    before = [bed.on(first, OTHERS), *(bed.on(node, STARTS) for node in bed.nodes)]
    with writing(bed, str(cluster.instances[0].primary_vip.address), **client) as written:
        for moment in MOMENTS[bed.name]:
            kill_when(ours, holds(ours, first, moment), *apply)
        operate(ours, *apply)
    assert count_lost(ours, written) == 0
    assert [bed.on(first, OTHERS), *(bed.on(node, STARTS) for node in bed.nodes)] == before
    assert "nothing differs" in ours.tuchanka(*apply).stdout
    kept = {*bed.on(first, "find /var/lib/tuchanka/replaced -type f -printf '%f '").split()}
    assert kept >= ({"patroni.dynamic.json"} if bed.name == "pat" else {"corosync.conf", "cib.xml"})

    anew = Bed(bed.name, tmp_path / "anew.toml")
    anew.file.write_text(f"managed = true\n{anew.adopt().stdout}")
    assert "nothing differs" in anew.tuchanka("plan").stdout
    sys.stdout.write(f"power loss (seconds, lost commits): {lose_primary(ours, client)}\n")

    operate(found, *apply)
    assert not bed.on(first, "ls /etc/tuchanka/helpers.conf /usr/lib/ocf/resource.d/tuchanka/*; true")
    for log in tmp_path.rglob("*.log"):
        assert not re.search("calvin|streams123|rep-pass", log.read_text())
