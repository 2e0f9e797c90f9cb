"""Bare servers get a cluster, and keep it through the days after, by SSH alone."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.real.bed.driver import BAR, BED, UNBAR, Bed, roles
from tests.real.lab import wait_for
from tests.real.pairs import remove_keys
from tests.topologies import COMMIT_FENCE, HEALING, add_weak_keys, spell_out_example
from tuchanka.postgres.sizing import SLOT_BOUND

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

KINDS = {
    "lived-in-pacemaker": ("--lived-in pg1 pg2 qw", "", ""),
    "lived-in-patroni": ("--lived-in pg1 pg2 qw", "", 'stack = "patroni"\npatroni.profile = "tight"\n'),
    "older": ("pg1:12 pg2:12 qw:12", "postgresql = 15\n", ""),
}
"""The servers, and what is added to the topology and to its cluster."""
# pytest groups tests by a parameter's position, so each selection has to begin with the first kind.
on_first = pytest.mark.parametrize("bed", [*KINDS][:1], indirect=True)
on_lived_in = pytest.mark.parametrize("bed", [*KINDS][:2], indirect=True)
DATA, WAL = "/data/{version}/shop", "/srv/pgwal/{version}/shop"
LIVED_IN = f'data_directory = "{DATA}"\nwal_directory = "{WAL}"\nsettings.huge_pages = "on"\n'
HOLD_APT = """systemd-run --quiet --unit=unattended python3 -c 'import fcntl, time
locks = [open(f"/var/lib/{name}", "w") for name in ("dpkg/lock-frontend", "apt/lists/lock")]
for lock in locks: fcntl.lockf(lock, fcntl.LOCK_EX)
time.sleep(20)'"""
OWNERS = (
    "hostname; cat /etc/hosts /etc/network/interfaces /etc/ssh/sshd_config /etc/locale.gen; readlink /etc/localtime;"
    "cat /usr/sbin/policy-rc.d /etc/fstab /etc/postgresql/*/main/postgresql.conf; apt-mark showhold"
)
APPLY = ("apply", "--yes", "prod")


def start(bed: Bed, *words: str) -> subprocess.Popen[str]:
    return bed.start_tuchanka(*words, env=bed.environment | {"XDG_STATE_HOME": str(bed.file.parent / "colleague")})


def is_lived_in(bed: Bed) -> bool:
    return bed.name.startswith("lived-in")


def data_of(bed: Bed) -> str:
    return DATA.format(version=17) if is_lived_in(bed) else "/var/lib/postgresql/15/shop"


def node_with(bed: Bed, role: str) -> str:
    (node,) = (node for node, has in roles(bed).items() if has == role)
    return node


def assert_data_is_on_its_disks(bed: Bed) -> None:
    shown = "readlink -f /data/17/shop /data/17/shop/pg_wal; ls /var/disks/pgdata/17/shop/PG_VERSION"
    wanted = ["/srv/pgdata/17/shop", "/srv/pgwal/17/shop", "/var/disks/pgdata/17/shop/PG_VERSION"]
    assert [bed.on(node, shown).split() for node in ("pg1", "pg2")] == [wanted, wanted]


@pytest.fixture(scope="module", params=KINDS)
def bed(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bed]:
    if os.geteuid() != 0 or not shutil.which("socat"):
        pytest.skip("the servers need root and socat")
    servers, top, cluster = KINDS[request.param]
    made = Bed(request.param, tmp_path_factory.mktemp("bed") / "my.toml")
    text = spell_out_example("servers").replace("witness = true\n", f"witness = true\n{cluster}")
    text = remove_keys(text, COMMIT_FENCE, HEALING, reason="these servers test both stacks, and repairs by command")
    text = add_weak_keys(text)
    text = text.partition("standby_vips")[0] if cluster else text
    text += LIVED_IN if is_lived_in(made) else ""
    made.file.write_text(text.replace("[network]", f'{top}ssh.config = "{made.config}"\n[network]'))
    try:
        made.run(*BED, "up", *servers.split())
        yield made
    finally:
        made.run(*BED, "down")


@pytest.mark.parametrize(("directory", "what"), [("/srv/pgdata", "is a mount point"), ("/srv/link", "is a link")])
@on_first
def test_a_data_directory_that_cannot_be_renamed_is_refused(bed: Bed, directory: str, what: str) -> None:
    other = replace(bed, file=bed.file.with_name("other.toml"))
    other.file.write_text(bed.file.read_text().replace(DATA, directory))
    link = ("ln -s /srv/pgdata /srv/link", "rm /srv/link")
    with bed.meanwhile("pg1", *link), bed.meanwhile("pg2", *link):
        assert f"{directory} {what}" in other.tuchanka(*APPLY, check=False).stderr
    assert bed.on("pg1", "ls -d /var/lib/tuchanka /srv/pgdata/*; true") == "/srv/pgdata/lost+found\n"


@on_first
def test_hidden_processes_are_refused_under_sbd(bed: Bed) -> None:
    with bed.meanwhile("pg2", "mount -o remount,hidepid=2 /proc", "mount -o remount,hidepid=0 /proc"):
        assert "/proc is mounted with hidepid" in bed.refuse(*APPLY, code="obstacle")


def test_bare_servers_get_a_cluster_and_keep_what_is_their_owners(bed: Bed) -> None:
    data, before = data_of(bed), bed.on("pg2", OWNERS)
    with bed.meanwhile("pg2", f"mkdir -p {data}; echo 17 > {data}/PG_VERSION", f"rm -r {data}"):
        assert data in bed.refuse(*APPLY, code="directory-not-empty")
        assert bed.on("pg2", f"cat {data}/*; ls /var/lib/tuchanka; true") == "17\n"
    with bed.meanwhile("pg2", BAR % (5432, ""), UNBAR):
        assert "TCP port 5432 of pg2" in bed.refuse(*APPLY, code="port-blocked")
    if is_lived_in(bed):
        bed.on("qw", HOLD_APT)
    initialised = f"timeout 20 sh -c 'until ls {data}/PG_VERSION; do sleep 0.2; done'; true"
    with start(bed, *APPLY) as first:
        wait_for(lambda: first.poll() is not None or bed.on("pg1", initialised), "half a setup")
        assert first.poll() is None, first.communicate()[1]
        first.kill()
    bed.tuchanka(*APPLY)
    assert roles(bed) == {"pg1": "primary", "pg2": "standby"}
    assert bed.on("pg2", OWNERS) == before
    if is_lived_in(bed):
        assert_data_is_on_its_disks(bed)
        assert bed.on("pg2", "systemctl is-active postgresql@17-main") == "active\n"
    sizes = ", ".join(f"pg_size_bytes(current_setting('{name}'))" for name in (SLOT_BOUND, "shared_buffers"))
    limit, buffers = map(int, bed.tuchanka("psql", "shop", "--", "-Atc", f"select {sizes}").stdout.split("|"))
    disk = int(bed.on("pg1", f"df -B1 --output=size {data}/pg_wal/").split()[-1])
    assert disk // 5 < limit <= disk // 2
    assert buffers >= 256 << 20
    assert (bed.json(*APPLY)["applied"], bed.json("plan")["differences"]) == (False, [])
    assert [copy["machine"] for copy in bed.json("forget", "--yes")["copies"]][:1] == ["pg1"]


@on_first
def test_a_colleague_waits_and_then_changes_a_setting(bed: Bed) -> None:
    with start(bed, "heartbeat", "shop", "--duration", "1s") as looking:
        assert looking.wait() == 0
    bed.file.write_text(bed.file.read_text() + "settings.max_connections = 120\n")
    bed.file.write_text(bed.file.read_text().replace("[network]", 'machine.data_disk = "4TiB"\n[network]'))
    with start(bed, *APPLY) as colleague:
        assert colleague.stderr is not None
        assert any(line.startswith("✓ heartbeat") for line in colleague.stderr)
        colleague.send_signal(signal.SIGSTOP)
        try:
            assert "'tuchanka apply' of root" in bed.refuse("switchover", "shop", code="busy")
        finally:
            colleague.kill()
    gap = bed.json(*APPLY)["instances"]["shop"]
    assert gap["acknowledged"] > 0 == gap["lost"]
    assert bed.tuchanka("psql", "shop", "--", "-Atc", "show max_connections").stdout == "120\n"
    assert bed.tuchanka("psql", "shop", "--", "-Atc", "show max_slot_wal_keep_size").stdout == "2TB\n"


@on_lived_in
def test_a_lived_in_standby_comes_back_after_a_power_loss(bed: Bed) -> None:
    standby = node_with(bed, "standby")
    bed.run(*BED, "cycle", standby)
    wait_for(lambda: not bed.tuchanka("exec", standby, "--", "true", check=False).returncode, "the boot", every=1)
    if "patroni" in bed.name:
        wait_for(lambda: bed.json("status")[0]["healthy"], "Patroni's own start", every=1)
    bed.tuchanka("restore", standby)
    assert bed.json("status")[0]["healthy"]


@on_lived_in
def test_no_copy_is_made_below_a_missing_mount(bed: Bed) -> None:
    standby = node_with(bed, "standby")
    lose = "systemctl stop pacemaker patroni@17-shop; umount /srv/pgdata; chown postgres /srv/pgdata"
    with bed.meanwhile(standby, f"{lose}; systemctl mask srv-pgdata.mount", "systemctl unmask srv-pgdata.mount"):
        assert "/srv/pgdata is not mounted" in bed.tuchanka("restore", standby, check=False).stderr
        assert bed.on(standby, "ls -A /srv/pgdata") == ""
    # The disk comes back empty, and the WAL disk is as it was.
    bed.on(standby, "rm -r /var/disks/pgdata/17")
    bed.tuchanka("restore", standby)
    assert bed.json("status")[0]["healthy"]
    assert_data_is_on_its_disks(bed)


@on_lived_in
def test_a_reload_of_the_firewall_leaves_the_rules_for_vips(bed: Bed) -> None:
    tables = "nft list tables | sort"
    before = bed.on("pg1", tables)
    bed.on("pg1", "systemctl reload nftables")
    wait_for(lambda: bed.on("pg1", tables) == before, "the same tables", every=1)


@on_first
def test_a_drill_is_measured(bed: Bed, tmp_path: Path) -> None:
    (trial,) = bed.json("test", "--yes", "prod", "--out", str(tmp_path / "drill"))["trials"]
    sys.stdout.write(f"{trial}\n")
    assert (trial["fault"], trial["lost"]) == ("switchover", 0)


@on_first
def test_an_empty_machine_replaces_the_witness(bed: Bed) -> None:
    bed.run(*BED, "wipe", "qw")
    bed.tuchanka(*APPLY)
    assert bed.json("status")[0]["healthy"]


@on_first
def test_an_empty_machine_replaces_the_primary(bed: Bed) -> None:
    bed.tuchanka("psql", "shop", "--", "-c", "create table kept as select 42 as n")
    wait_for(
        lambda: not any(copy["lag_bytes"] for copy in bed.json("status")[0]["instances"][0]["copies"]),
        "the row",
        every=1,
    )
    lost = node_with(bed, "primary")
    bed.run(*BED, "wipe", lost)
    bed.tuchanka(*APPLY)
    assert roles(bed)[lost] == "standby"
    assert bed.on(lost, "runuser -u postgres -- psql -p 5432 -Atc 'select n from kept'") == "42\n"
