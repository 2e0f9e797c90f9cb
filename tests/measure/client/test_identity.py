"""Who is who goes by what servers say of themselves."""

import pytest

from tuchanka.measure.client.identity import Identity, rivals, servers

ONE = Identity(in_recovery=False, server="1.5", system="77", timeline=1)
PROMOTED = Identity(in_recovery=False, server="2.5", system="77", timeline=2)
STANDBY = Identity(in_recovery=True, server="3.5", system="77")
OTHER = Identity(in_recovery=False, server="4.5", system="88", timeline=1)
# What is left where a service forbids the rest.
BARE = Identity(in_recovery=False)


def test_a_server_with_two_names_is_one():
    said = {"pg1": ONE, "vip": ONE, "pg2": STANDBY}
    assert servers(said) == (("pg1", "vip"), ("pg2",))
    assert rivals(said) == ()


def test_two_primaries_of_one_cluster_are_rivals_whatever_they_are_called():
    assert rivals({"pg1": ONE, "vip": ONE, "pg2": PROMOTED, "pg3": STANDBY}) == (("pg1", "vip"), ("pg2",))
    also_2 = Identity(in_recovery=False, server="5.5", system="77", timeline=2)
    assert len(rivals({"pg2": PROMOTED, "pg3": also_2})) == 2, "two standbys may take the same timeline"


def test_primaries_of_different_clusters_are_no_rivals():
    assert rivals({"shop": ONE, "reports": OTHER}) == ()


@pytest.mark.parametrize("row", [["f", None, None, None], ["t", "1.5", "77", None], ["f", "1.5", "77", "3"]])
def test_nothing_but_the_role_has_to_be_known(row: list[str | None]):
    one = Identity.of(row)
    assert one.in_recovery is (row[0] == "t")
    assert servers({"a": one, "b": one}) == (("a", "b"),)
    assert servers({"a": BARE, "b": STANDBY}) == (("a",), ("b",))
