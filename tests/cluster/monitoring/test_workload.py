"""The exporters' output as a part of ``/metrics``."""

import socket
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.real.pairs import RECOMMENDED
from tuchanka.cluster.monitoring.settings import make_settings
from tuchanka.cluster.monitoring.workload import join_workloads
from tuchanka.node.observer import answer
from tuchanka.topology.load import parse

SETTINGS = make_settings(parse(f"{RECOMMENDED}[metrics]\n", "pair.toml"), "tuchanka2a")
OUTPUT = r"""@@postgres.krogan2
# HELP go_threads Number of OS threads created.
go_threads 7
# HELP pg_locks_count Number of locks
# TYPE pg_locks_count gauge
pg_locks_count{datname="a} \"b\" 1\n@@",mode="sharelock"} 2
# TYPE pg_up gauge
pg_up 1
@@postgres.of_another_cluster
pg_up 1
"""


def test_each_family_is_in_one_piece_with_the_samples_of_all_machines():
    outputs = {"tuchanka2a": OUTPUT, "tuchanka2b": OUTPUT, "witness": "@@pgbouncer.krogan2\n\n"}
    locks, up, pooler = text_string_to_metric_families(join_workloads(SETTINGS, outputs))
    ours = {"cluster": "tuchanka2", "instance": "krogan2", "seen_by": "tuchanka2a"}
    assert [sample.labels for sample in up.samples] == [ours | {"node": f"tuchanka2{letter}"} for letter in "ab"]
    assert {sample.labels["datname"] for sample in locks.samples} == {'a} "b" 1\n@@'}
    assert (pooler.name, pooler.samples[0].value) == ("pgbouncer_up", 0)


def test_an_exporter_that_hangs_has_an_empty_section(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(answer, "SCRAPE_S", 0.05)
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as silent:
        silent.bind("postgres.shop")
        silent.listen()
        assert answer.scrape_exporters(".") == "@@postgres.shop\n\n"
