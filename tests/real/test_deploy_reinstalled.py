"""Reinstalled servers are recognised, and the manual's way back works after the loss of both nodes."""

import re
import shlex
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from tests.real.bed.driver import BED, Bed, roles
from tests.real.deployed_pair import deploy_pair
from tests.real.lab import wait_for
from tests.real.runbooks import read_commands
from tests.real.test_deploy_archive import sql
from tests.real.test_deploy_owner import ROWS, archive_row, read_path

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

APPLY = ("apply", "--yes", "prod")
NOTIFY = '[notify.receivers.file]\ncommand = "echo $TUCHANKA_TEXT >> /var/tmp/messages"\n'
DATABASE = """\
[clusters.prod.instances.shop.databases.orders]
owner = "app"
readers = ["reports"]
[clusters.prod.instances.shop.roles.app]
password_file = "$APP_PASSWORD"
"""
PASSWORD = "from-the-environment-5c1e"
SPARE = {'"10.77.0.11"': '"10.77.0.14"', '"10.77.0.12"': '"10.77.0.15"', '"10.77.0.10': '"10.77.0.20'}
WRONG_ADVICE = re.compile("repair the disk|mount the file system|'tuchanka restore pg")


def expect_blank(bed: Bed, code: str, subject: str) -> None:
    def is_reported() -> bool:
        findings = bed.json("status")[0]["findings"]
        found = [own["remedy"] for own in findings if (own["code"], own["subject"]) == (code, subject)]
        assert not (found and WRONG_ADVICE.search(str(findings))), findings
        return found == [["tuchanka", "apply"]]

    wait_for(is_reported, f"the finding {code}", every=2)
    sys.stdout.write(bed.tuchanka("status", check=False).stdout)


def expect_health(bed: Bed) -> None:
    wait_for(lambda: bed.json("status")[0]["healthy"], "a healthy cluster", every=2)


def refuse_the_witness_of_a_live_cluster(bed: Bed) -> None:
    spare, text = replace(bed, file=bed.file.with_name("spare.toml")), bed.file.read_text()
    for old, new in SPARE.items():
        text = text.replace(old, new)
    spare.file.write_text(text.replace("[network]", 'ssh.hosts = { pg1 = "pg3", pg2 = "pg4" }\n[network]'))
    assert "still serves another deployment" in spare.refuse(*APPLY, "--take-over", code="obstacle")
    bed.run(*BED, "off", "pg3", "pg4")


def reinstall_with_another_host_key(bed: Bed, node: str) -> None:
    key = bed.config.parent / "keys" / node
    key.unlink()
    bed.run(*BED, "wipe", node)
    said = bed.refuse(*APPLY, code="not-compared")
    sys.stdout.write(f"{said}\n")
    assert f"the host key of {node} has changed" in said
    remove_key, _ = read_commands("emergencies.md", "A server is lost")
    advised = shlex.split(re.findall('"(ssh-keygen .*?)"', said)[0])
    assert {*remove_key} < {*advised}  # the message adds the host and the file
    bed.run(*advised)
    assert "fingerprint" in bed.refuse(*APPLY, code="not-compared")
    with bed.config.with_name("known_hosts").open("a") as known:
        known.write(f"{node} {key.with_suffix('.pub').read_text()}")


def ask_application(bed: Bed, uri: str, query: str) -> str:
    """Return the answer or the error. The client has the nodes' present ca.pem, since new servers have a new CA."""
    (authority := bed.file.with_name("ca.pem")).write_text(bed.on("pg1", "cat /etc/tuchanka/ca.pem"))
    done = bed.run("timeout", "30", "psql", "-XAtqw", f"{uri}&sslrootcert={authority}", "-c", query, check=False)
    return (done.stdout + done.stderr).strip()


def expect_no_trace_of_the_variable(bed: Bed) -> None:
    """Search the plan, and the state and logs here and on the servers, which have only the variable's name."""
    texts = [bed.tuchanka("plan", "--json").stdout]
    texts += (file.read_text(errors="replace") for file in bed.file.parent.rglob("*") if file.is_file())
    search = "{ journalctl; grep -rah '' /etc/tuchanka /var/lib/tuchanka /var/log; } | grep -aoF -e '%s' -e '%s'"
    texts += (bed.on(node, search % (PASSWORD, "$APP_PASSWORD")) for node in ("pg1", "pg2"))
    assert "$APP_PASSWORD" in texts[-1]
    assert not any(PASSWORD in text for text in texts)
    with pytest.MonkeyPatch.context() as environment:
        environment.delenv("APP_PASSWORD")
        bed.tuchanka("status")
        bed.refuse(*APPLY, code="variable-unset")


def recover_from_the_loss_of_both_nodes(bed: Bed) -> None:
    owner, reader = (bed.json("uri", "shop", f"--user={role}")["libpq"] for role in ("app", "reports"))
    assert ask_application(bed, owner, "create table earlier as select 1") == ""
    archive_row(bed, "one")
    checksums = f"find {read_path(bed)} -type f | sort | xargs sha256sum"
    bed.run(*BED, "wipe", "pg1", "pg2")
    expect_blank(bed, "cluster-blank", "prod")
    before = bed.on("qw", checksums)
    apply, recover, _ = read_commands("backup.md", "Recover on new servers")
    bed.refuse(*apply, code="not-confirmed")
    assert "qw: is taken over from another deployment" in bed.tuchanka(*apply, "--yes", "prod").stdout
    assert sql(bed, "select 1 from pg_database, pg_roles where datname = 'orders' or rolname = 'app'") == ""
    bed.tuchanka(*recover, "--yes")
    assert ask_application(bed, owner, "create table later as select 2") == ""
    assert ask_application(bed, reader, "table earlier union all table later") == "1\n2"
    archive_row(bed, "two")
    bed.tuchanka(*APPLY)
    assert (sql(bed, ROWS), bed.on("qw", checksums)) == ("one two", before)
    expect_health(bed)
    expect_no_trace_of_the_variable(bed)


@pytest.mark.parametrize("stack", ["pacemaker", "patroni"])
def test_apply_takes_the_surviving_witness_over_and_replaces_blank_servers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stack: str
) -> None:
    monkeypatch.setenv("APP_PASSWORD", PASSWORD)
    with deploy_pair("reinstalled", tmp_path, stack, DATABASE + NOTIFY, "pg3", "pg4") as bed:
        refuse_the_witness_of_a_live_cluster(bed)
        recover_from_the_loss_of_both_nodes(bed)

        (standby,) = (node for node, role in roles(bed).items() if role == "standby")
        reinstall_with_another_host_key(bed, standby)
        expect_blank(bed, "machine-blank", standby)
        bed.refuse("restore", standby, code="installation-lost")
        bed.tuchanka(*APPLY)
        assert roles(bed)[standby] == "standby"

        bed.run(*BED, "wipe", "qw")
        expect_blank(bed, "machine-blank", "qw")
        bed.tuchanka(*APPLY)
        expect_health(bed)
