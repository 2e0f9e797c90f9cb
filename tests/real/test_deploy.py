"""Bare servers get a cluster, and keep it through the days after, by SSH alone."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.patience import until
from tests.real.test_adopt import BAR, BED, UNBAR, Bed, roles

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

KINDS = {
    "pacemaker": ("pg1 pg2 qw", "", ""),
    "older": ("pg1:12 pg2:12 qw:12", "postgresql = 15\n", ""),
    "patroni": ("pg1 pg2 qw", "", 'stack = "patroni"\npatroni.profile = "tight"\n'),
}
"""The servers, and what is added to the topology and to its cluster."""
OWNERS = (
    "hostname; cat /etc/hosts /etc/network/interfaces /etc/ssh/sshd_config /etc/locale.gen; readlink /etc/localtime"
)
APPLY = ("apply", "--yes", "prod")


def start(bed: Bed, *words: str) -> subprocess.Popen[str]:
    command = [Path(sys.executable).with_name("tuchanka"), "--topology", bed.file, *words]
    environment = {**os.environ, "XDG_STATE_HOME": str(bed.file.parent / "colleague")}
    return subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)


@pytest.fixture(scope="module", params=KINDS)
def bed(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bed]:
    if os.geteuid() != 0 or not shutil.which("socat"):
        pytest.skip("the servers need root and socat")
    made, (servers, top, cluster) = (
        Bed(request.param, tmp_path_factory.mktemp("bed") / "my.toml"),
        KINDS[request.param],
    )
    text = (ROOT / "examples/servers.toml").read_text().replace("witness = true\n", f"witness = true\n{cluster}")
    text = text.partition("standby_vips")[0] if cluster else text
    made.file.write_text(text.replace("[network]", f'{top}ssh.config = "{made.config}"\n[network]'))
    try:
        made.run(*BED, "up", *servers.split())
        made.config.write_text(f"{made.config.read_text()}  ConnectTimeout 20\n")
        yield made
    finally:
        made.run(*BED, "down")


def test_bare_servers_get_a_cluster_and_keep_what_is_their_owners(bed: Bed) -> None:
    data, before = f"/var/lib/postgresql/{15 if bed.name == 'older' else 17}/shop", bed.on("pg2", OWNERS)
    with bed.meanwhile("pg2", f"mkdir -p {data}; echo 17 > {data}/PG_VERSION", f"rm -r {data}"):
        assert f"{data} is not empty" in bed.tuchanka(*APPLY, check=False).stderr
        assert bed.on("pg2", f"cat {data}/*; ls /var/lib/tuchanka; true") == "17\n"
    with bed.meanwhile("pg2", BAR % (5432, ""), UNBAR):
        assert "can't reach TCP port 5432 of pg2" in bed.tuchanka(*APPLY, check=False).stderr
    with start(bed, *APPLY) as first:
        until(lambda: bed.on("pg1", "ls /var/lib/postgresql/*/shop/PG_VERSION; true"), "half a setup")
        first.kill()
    bed.tuchanka(*APPLY)
    assert roles(bed) == {"pg1": "primary", "pg2": "standby"}
    assert bed.on("pg2", OWNERS) == before
    assert (bed.json(*APPLY)["applied"], bed.json("plan")["differences"]) == (False, [])
    assert [copy["machine"] for copy in bed.json("forget", "--yes")["copies"]][:1] == ["pg1"]


def test_a_colleague_waits_and_then_changes_a_setting(bed: Bed) -> None:
    with start(bed, "heartbeat", "shop", "--duration", "1s") as looking:
        assert looking.wait() == 0
    bed.file.write_text(bed.file.read_text() + "settings.max_connections = 120\n")
    with start(bed, *APPLY) as colleague:
        assert colleague.stderr is not None
        assert any(line.startswith("✓ heartbeat") for line in colleague.stderr)
        colleague.send_signal(signal.SIGSTOP)
        assert "'tuchanka apply' of root" in bed.tuchanka("switchover", "shop", check=False).stderr
        colleague.kill()
    gap = bed.json(*APPLY)["instances"]["shop"]
    assert gap["acknowledged"] > 0 == gap["lost"]
    assert bed.tuchanka("psql", "shop", "--", "-Atc", "show max_connections").stdout == "120\n"


def test_a_drill_is_measured(bed: Bed, tmp_path: Path) -> None:
    (trial,) = bed.json("test", "--yes", "prod", "--out", str(tmp_path / "drill"))["trials"]
    sys.stdout.write(f"{trial}\n")
    assert (trial["fault"], trial["lost"]) == ("switchover", 0)


def test_an_empty_machine_replaces_the_witness(bed: Bed) -> None:
    bed.run(*BED, "wipe", "qw")
    bed.tuchanka(*APPLY)
    assert bed.json("status")[0]["healthy"]


def test_an_empty_machine_replaces_the_primary(bed: Bed) -> None:
    bed.tuchanka("psql", "shop", "--", "-c", "create table kept as select 42 as n")
    until(lambda: not any(copy["lag_bytes"] for copy in bed.json("status")[0]["instances"][0]["copies"]), "the row")
    (lost,) = (node for node, role in roles(bed).items() if role == "primary")
    bed.run(*BED, "wipe", lost)
    bed.tuchanka(*APPLY)
    assert roles(bed)[lost] == "standby"
    assert bed.on(lost, "runuser -u postgres -- psql -Atc 'select n from kept'") == "42\n"
