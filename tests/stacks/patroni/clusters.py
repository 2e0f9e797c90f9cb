"""Clusters that Patroni keeps, made for tests."""

from pathlib import Path

from tests.topologies import add_weak_keys, omit_weak_keys
from tuchanka.topology.load import load, parse
from tuchanka.topology.types import Topology

EXAMPLE = Path(__file__).parents[3] / "tests/asynchronous/patroni.toml"
VIP = 'primary_vip = { name = "krogan2", address = "192.168.98.103" }'
"""The line of the example after which an instance gets further keys."""


def example() -> Topology:
    return load(EXAMPLE)


def changed(*changes: tuple[str, str]) -> Topology:
    """The example with parts of its text replaced; what the changes don't mention stays as weak as it is there."""
    text = omit_weak_keys(EXAMPLE.read_text(encoding="utf-8"))
    for old, new in changes:
        assert old in text
        text = text.replace(old, new)
    return parse(add_weak_keys(text), "changed.toml")


def many(sites: list[int], *, witness: bool) -> Topology:
    """A cluster with so many nodes in each site."""
    lines = ['name = "many"', "[network]", 'subnet = "10.0.0.0/24"', 'host = "10.0.0.254"', "[sites.w]"]
    lines += [f"[sites.s{number}]" for number in range(len(sites))]
    if witness:
        lines += ["[witness]", 'name = "witness"', 'address = "10.0.0.253"', 'site = "w"']
    lines += ["[clusters.c]", 'stack = "patroni"', f"witness = {str(witness).lower()}", "[clusters.c.nodes]"]
    places = [number for number, count in enumerate(sites) for _ in range(count)]
    lines += [f'n{one} = {{ address = "10.0.0.{one + 1}", site = "s{at}" }}' for one, at in enumerate(places)]
    lines += ["[clusters.c.instances.i]", "port = 5432", 'home = "n0"']
    lines += ['primary_vip = { name = "i", address = "10.0.0.200" }']
    return parse(add_weak_keys("\n".join(lines)), "many.toml")
