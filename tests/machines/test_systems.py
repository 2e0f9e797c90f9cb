"""Which systems and versions are accepted, and the scripts that adapt a system, with the real apt and Perl."""

import asyncio
import configparser
import os
import shutil
import subprocess
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from tests.refusals import raises_code
from tests.topologies import spell_out_example
from tuchanka.base.errors import DeploymentError
from tuchanka.base.runner import Completed
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.family import record_family, with_recorded_family
from tuchanka.machines.systems.debian import DEBIAN
from tuchanka.machines.systems.dnf import insist_on_pgdg
from tuchanka.machines.systems.lacking import ask_lacking, read_script
from tuchanka.machines.systems.redhat import EXCLUDE, RED_HAT
from tuchanka.machines.systems.releases import Release, find_outdated, parse_release, with_minimums
from tuchanka.manage.apply import replication_mode
from tuchanka.manage.apply.planning import systems
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.install.firewall import list_openings
from tuchanka.manage.install.needs import needs_of
from tuchanka.topology.differ import differences
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

EXAMPLE = spell_out_example("servers").partition("standby_vips")[0]
PACEMAKER = parse(EXAMPLE, "my.toml")
PATRONI = parse(EXAMPLE.replace("fencing = { commit_fence = true }", 'stack = "patroni"'), "my.toml")
NAMES = ("pg1", "pg2", "qw")
NEW = Plan(bare=NAMES, new=("prod",))
NOBLE = """python3=3.12.3 postgresql-17=17.5 pacemaker=2.1.6 pacemaker-cli-utils=2.1.6 pcs=0.11.7 sbd=1.5.2
    corosync=3.1.7 corosync-qdevice=3.0.3 resource-agents-base=1:4.13.0 resource-agents-paf=2.3.0 procps=2:4
    nftables=1 iputils-arping=3 patroni=3.2.2 etcd-server=3.4.30 etcd-client=3.4.30 python3-etcd=0.4.5
    python3-idna=3 perl=5.38 iproute2=6"""


def on_all(*names: str) -> dict[str, Release]:
    return {server: Release(name, "debian") for server, name in zip(NAMES, 3 * names, strict=False)}


@pytest.mark.parametrize(
    ("text", "release"),
    [
        ("debian\n13\n\n", Release("debian 13", "debian")),
        ("ubuntu\n24.04\ndebian\npgrep\n", Release("ubuntu 24.04", "debian")),
        ("rocky\n9.6\nrhel centos fedora\nperl\n", Release("rocky 9", "redhat", ("perl-interpreter",))),
        ("sles\n15.6\nsuse\n", Release("sles 15.6", None)),
    ],
)
def test_a_release_is_identified(text: str, release: Release):
    assert parse_release(text) == release


def test_an_unknown_release_needs_acceptance_unless_it_is_deployed():
    jammy = on_all("ubuntu 22.04")
    assert "ubuntu 22.04" in next(systems.find_obstacles(PACEMAKER, jammy, NEW)).what
    accepting = parse(f'accept_systems = ["ubuntu 22.04"]\n{EXAMPLE}', "my.toml")
    assert not [*systems.find_obstacles(accepting, jammy, NEW)]
    assert not [*systems.find_obstacles(PACEMAKER, jammy, Plan(bare=("pg2",)))]
    assert [own.what for own in systems.list_warnings(PACEMAKER, jammy, Plan())] == ["ubuntu 22.04 is not supported"]


def test_mixed_releases_are_refused_only_in_a_new_cluster_and_mixed_families_always():
    mixed = on_all("debian 12", "debian 13")
    assert (
        [*systems.find_obstacles(PACEMAKER, mixed, NEW)] == [*systems.list_warnings(PACEMAKER, mixed, Plan())] != []
    )
    assert not [*systems.find_obstacles(PACEMAKER, mixed, Plan(bare=("pg2",)))]
    other = mixed | {"pg2": Release("rocky 9", "redhat")}
    assert [own.where for own in systems.find_obstacles(PACEMAKER, other, Plan(bare=("pg2",)))] == ["pg2"]


def test_a_plan_says_what_is_only_simulated():
    rocky = dict.fromkeys(NAMES, Release("rocky 9", "redhat"))
    (warning,) = systems.list_warnings(replace(PACEMAKER, family="redhat"), rocky, NEW)
    assert warning.what == "rocky 9 is simulated, not yet run on the real system, and SELinux is untested"
    assert not [*systems.list_warnings(PACEMAKER, on_all("debian 13"), NEW)]


def test_the_family_is_recorded_and_is_no_change_of_the_topology(tmp_path: Path):
    assert with_recorded_family(tmp_path, PACEMAKER).family == "debian"
    record_family(tmp_path, replace(PACEMAKER, family="redhat"))
    recorded = with_recorded_family(tmp_path, PACEMAKER)
    assert (recorded.family, differences(recorded, PACEMAKER)) == ("redhat", ())
    assert "/etc/sysconfig/sbd" in machine_files(recorded, "pg1")


def find_missing(folder: Path, offers: str, wanted: list[str]) -> tuple[str, ...]:
    """Ask an apt that has nothing installed, and one local index."""
    if not shutil.which("apt-get"):
        pytest.skip("needs apt")
    for path in ("etc/apt", "var/lib/apt/lists/partial", "var/cache/apt/archives/partial"):
        (folder / path).mkdir(parents=True)
    entry = "Package: {}\nVersion: {}-1\nArchitecture: all\nFilename: absent.deb\nSize: 1\n\n"
    versions = dict(offer.split("=") for offer in offers.split())
    (folder / "Packages").write_text("".join(entry.format(*offer) for offer in versions.items()))
    (folder / "status").touch()
    (folder / "etc/apt/sources.list").write_text(f"deb [trusted=yes] file:{folder} ./\n")
    (folder / "apt.conf").write_text(
        f'Dir "{folder}"; Dir::State::status "{folder}/status"; APT::Sandbox::User "root";'
    )
    environment = {**os.environ, "APT_CONFIG": f"{folder}/apt.conf", "DPKG_ADMINDIR": str(folder)}
    return asyncio.run(DEBIAN.installer.find_missing(here(environment), wanted))


def here(environment: dict[str, str] | None = None) -> SimpleNamespace:
    async def run(argv: list[str], **_: float) -> subprocess.CompletedProcess[str]:
        return await asyncio.to_thread(
            subprocess.run, argv, env=environment, capture_output=True, text=True, check=True
        )

    return SimpleNamespace(name="pg1", run=run)


def test_ubuntus_names_are_accepted(tmp_path: Path):
    wanted = with_minimums(DEBIAN, needs_of(PACEMAKER, "pg1").packages)
    assert {"resource-agents-base", "pcs"} <= {*find_missing(tmp_path, NOBLE, wanted)}


@pytest.mark.parametrize(
    ("stack", "offers", "facts"),
    [
        (PATRONI, "vip-manager2=2.3.0", r"patroni 3\.2\.2 .* 4\.0 .*apt\.postgresql\.org"),
        (PATRONI, "patroni=3.0.2", r"patroni 3\.0\.2 .* 4\.0"),
        (PATRONI, "patroni=4.1.0 vip-manager2=2.3.0", r"vip-manager2 2\.3\.0 .* 2\.8"),
        (PATRONI, "patroni=4.1.0", "offers vip-manager2"),
        (PACEMAKER, "pcs=0.10.11", r"pcs 0\.10\.11 .* 0\.11"),
        (PACEMAKER, "python3=3.9.2", r"python3 3\.9\.2 .* 3\.11"),
    ],
)
def test_an_old_version_is_refused_with_its_source(tmp_path: Path, stack: Topology, offers: str, facts: str):
    with raises_code(DeploymentError, "package-unavailable", facts):
        find_missing(tmp_path, f"{NOBLE} {offers}", with_minimums(DEBIAN, needs_of(stack, "pg1").packages))


def test_a_deployed_server_keeps_its_old_version_with_a_warning():
    installed = {"patroni": "3.2.2-2", "pcs": "0.11.5-1+deb12u1", "sbd": "9:1.4-7"}
    assert find_outdated(installed, {"patroni": "4.0", "pcs": "0.11", "sbd": "1.5", "etcd": "3"}) == [
        "patroni",
        "sbd",
    ]


def test_the_owners_paf_replaces_the_package(tmp_path: Path):
    def ask() -> tuple[str, ...]:
        nothing = "".join(f"{name}() {{ :; }}\n" for name in ("installed_version", "read_offers", "offered_version"))
        wanted = [f"resource-agents-paf|{tmp_path}/pgsqlms"]
        return asyncio.run(ask_lacking(here(), nothing, wanted, RED_HAT.installer.sources))

    with raises_code(DeploymentError, "package-unavailable", r"install PAF 2\.3\.0"):
        ask()
    (tmp_path / "pgsqlms").touch()
    assert ask() == ()


def test_needrestart_restarts_only_other_services():
    units = ["corosync-qdevice", "pacemaker", "sbd", "patroni@17-shop", "etcd", "postgres-instance@shop", "ssh"]
    units += ["pair-keeper@shop", "pair-withdraw", "archive-keeper-shop", "archive-check-shop", "tuchanka-events"]
    settings = machine_files(PATRONI, "pg1")["/etc/needrestart/conf.d/tuchanka.conf"].content
    restarted = "for $unit (@ARGV) { print $unit if !grep { $unit =~ $_ } keys %{ $nrconf{override_rc} } }"
    assert subprocess.check_output(["perl", "-e", settings + restarted, *units]) == b"ssh"


@pytest.mark.parametrize("own", ["", "[base]\ndebuglevel = 1", "[base]\nexcludepkgs=kernel*\n"])
def test_dnf_automatic_excludes_the_clusters_packages_and_the_owners(tmp_path: Path, own: str):
    file, settings = tmp_path / "automatic.conf", configparser.ConfigParser()
    file.write_text(f"[commands]\napply_updates = yes\n{own}")
    for _ in range(2):
        subprocess.run(["sh", "-ec", RED_HAT.files[EXCLUDE].content, "exclude", file], check=True)
    settings.read(file)
    excluded = settings["base"]["excludepkgs"].split()
    assert (excluded.count("pacemaker*"), "kernel*" in excluded) == (1, "kernel" in own)


@pytest.mark.parametrize("module", ["softdog", "ipmi_watchdog", "iTCO_wdt"])
def test_the_watchdogs_driver_is_loaded_after_a_boot(tmp_path: Path, module: str):
    driver = tmp_path / "sys/class/watchdog/watchdog0/device/driver"
    for path in (driver, "dev/watchdog", "etc/tuchanka", f"sys/module/{module}"):
        (tmp_path / path).mkdir(parents=True)
    if module == "iTCO_wdt":
        (driver / "module").symlink_to(tmp_path / "sys/module" / module)
    argv = ["sh", "-ec", f'modprobe() {{ echo "$1"; }}\n{read_script("watchdog_driver.sh")}', "boot", tmp_path]
    assert subprocess.check_output(argv, text=True) == ""
    (tmp_path / "dev/watchdog").rmdir()
    assert subprocess.check_output(argv, text=True) == f"{module}\n"


def test_the_firewall_admits_clients_only_to_their_port():
    openings = list_openings(parse(f'{EXAMPLE}client_networks = ["10.9.0.0/16"]', "my.toml"), "pg1")
    assert {*openings} == {("10.77.0.0/24", "udp", 5405), ("10.77.0.0/24", "tcp", 5432), ("10.9.0.0/16", "tcp", 5432)}


@pytest.mark.parametrize(
    ("rows", "is_short"), [("async pg2", True), ("async pg2\nsync dr", True), ("quorum pg2", False), ("", False)]
)
def test_a_standby_that_streams_has_to_be_synchronous(rows: str, is_short: bool, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(replication_mode, "SETTLE_S", 0.1)
    primary = SimpleNamespace(name="pg1", run=AsyncMock(return_value=Completed(0, rows, "")))
    deployment = SimpleNamespace(topology=PATRONI, machine=lambda _: primary)
    with raises_code(DeploymentError, "not-synchronous") if is_short else nullcontext():
        asyncio.run(replication_mode.verify_replication(deployment, Plan(primaries={"shop": "pg1"})))


def test_postgresql_is_installed_by_the_paths_of_pgdg():
    packages = ("postgresql18-server", "postgresql18", "postgresql18-plperl")
    assert [*map(insist_on_pgdg, packages)] == ["/usr/pgsql-18/bin/postgres", "/usr/pgsql-18/bin/psql", packages[2]]
