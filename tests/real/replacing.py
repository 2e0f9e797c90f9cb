"""Replaces nodes on a bed while a client writes, and checks the cluster and the former nodes."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.real.bed.driver import BED, Bed, roles
from tests.real.lab import wait_for

APPLY = ("apply", "--prune", "--yes", "prod")
VIP = "10.77.0.101"
TIMELINE = "select substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)::int"


def rename_node(bed: Bed, old: str, new: str) -> None:
    """Edit the topology as a user would: the new server's name and address in the old server's place."""
    (address,) = re.findall(rf"Host {new}\n +HostName (\S+)", bed.config.read_text())
    text = re.sub(
        rf'nodes\.{old} = {{ address = "[\d.]+"', f'nodes.{new} = {{ address = "{address}"', bed.file.read_text()
    )
    bed.file.write_text(text.replace(f'"{old}"', f'"{new}"'))


def ask(bed: Bed, node: str, query: str) -> str:
    """Return the answer of a node's server; empty if there is none."""
    psql = ("runuser", "-u", "postgres", "--", "psql", "-XAtq", "-p", "5432", "-c", query)
    return bed.run(*BED, "console", node, *psql, check=False).stdout.strip()


def find_primary(bed: Bed) -> str:
    return wait_for(lambda: "".join(node for node, role in roles(bed).items() if role == "primary"), "a primary")


def boot(bed: Bed, node: str, verb: str = "on") -> None:
    bed.run(*BED, verb, node)
    ssh = ("ssh", "-F", bed.config, node, "true")
    wait_for(lambda: not bed.run(*ssh, check=False).returncode, f"the boot of {node}", every=1)


def kill_apply(bed: Bed, step: str) -> None:
    """Run ``apply``, and kill it when it has completed this step."""
    with bed.start_tuchanka(*APPLY) as apply:
        assert apply.stderr
        said = []
        for line in apply.stderr:
            said.append(line)
            if "✓" in line and step in line:
                apply.kill()
                return
    raise AssertionError(f"apply has ended without the step {step}:\n{''.join(said)}")


@contextmanager
def keep_writing(bed: Bed) -> Iterator[None]:
    """Write through the VIP as the role ``app``, and check at the end that no acknowledged row is missing."""
    settings = {"hosts": [VIP], "user": "app", "password": "app", "dbname": "postgres", "every_s": 0.05}
    program = Path(__file__).with_name("writer.py")
    with bed.start(sys.executable, program, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer:
        assert writer.stdin
        assert writer.stdout
        try:
            print(json.dumps(settings), file=writer.stdin, flush=True)
            assert "ready" in writer.stdout.readline()
            yield
            writer.terminate()
            report = json.loads(writer.stdout.readline())
        finally:
            writer.kill()
    print(f"{len(report['acknowledged'])} commits, longest pause {report['longest_s']:.1f} s")  # noqa: T201
    assert report["acknowledged"]
    assert {*report["acknowledged"]} <= {*map(int, ask(bed, find_primary(bed), "select seq from written").split())}


def check_replaced(bed: Bed, old: str) -> None:
    """The cluster is healthy and as the topology says, and keeps no WAL for the old node."""
    wait_for(lambda: bed.json("status")[0]["healthy"], "a healthy cluster", every=1)
    nodes = roles(bed)
    assert old not in nodes
    bed.tuchanka("plan")
    slots = f"select count(*) from pg_replication_slots where slot_name ~ '{old}|successor'"  # noqa: S608
    wait_for(lambda: {ask(bed, node, slots) for node in nodes} == {"0"}, "the end of its slots", seconds=90, every=1)
