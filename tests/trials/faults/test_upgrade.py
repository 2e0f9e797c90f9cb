"""Which instance a trial upgrades."""

from dataclasses import replace

from tuchanka.topology.load import load
from tuchanka.trials.faults.operations.upgrade import choose_instance, needs_older_version

CLUSTER = load(None).cluster("tuchanka1")
NEW, OLD = CLUSTER.instances[0], replace(CLUSTER.instances[1], postgresql=15)


def test_an_older_one_is_upgraded_whichever_is_watched():
    mixed = replace(CLUSTER, instances=(NEW, OLD))
    assert needs_older_version(mixed) == ""
    assert [choose_instance(mixed, watched) for watched in (None, NEW, OLD)] == [OLD, OLD, OLD]


def test_of_two_older_ones_it_is_the_one_that_is_watched():
    first = replace(NEW, postgresql=15)
    both = replace(CLUSTER, instances=(first, OLD))
    assert [choose_instance(both, watched) for watched in (None, first, OLD)] == [first, first, OLD]


def test_a_cluster_without_one_is_not_tried():
    assert needs_older_version(CLUSTER) == "tuchanka1 has no PostgreSQL older than 17"
