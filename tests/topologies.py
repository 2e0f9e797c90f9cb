"""Edits of a topology's text, for tests that need another cluster than the default."""

import re
import tomllib

from tuchanka.migrations.changed_defaults import CHANGED_DEFAULTS, find_tables, look_up, write_old_defaults
from tuchanka.topology.edit import set_key
from tuchanka.topology.examples import locate_example

COMMIT_FENCE = "fencing = { commit_fence = true }\n"
HEALING = 'rejoin = "automatic"\n'
MAX_WAIT, CRASH_FAILOVER = ', max_wait = "10m"', ", crash_failover = true"
SYNCHRONOUS = f"synchronous = {{ fallback = true{MAX_WAIT}{CRASH_FAILOVER} }}\n"
NO_HEALING, NO_SLOTS, ASYNCHRONOUS = 'rejoin = "manual"\n', "failover_slots = false\n", "synchronous = false\n"


def add_keys(text: str, *, cluster: str = "", instance: str = "") -> str:
    """Return the topology with these lines in the table of each cluster, and of each instance."""
    for header, lines in ((r"clusters\.[\w-]+", cluster), (r"clusters\.[\w-]+\.instances\.\w+", instance)):
        text, count = re.subn(rf"(?m)^\[{header}\]\n", rf"\g<0>{lines}", text)
        assert count or not lines, f"the topology has no table for {lines!r}"
    return text


def spell_out_pair(text: str) -> str:
    """Return the topology of a pair with the keys that it derives, so that a test can replace their lines.

    Earlier releases can read the result. It has no failover slots, as they had none by default.
    """
    (cluster,) = tomllib.loads(text)["clusters"].values()
    instance = f'port = 5432\nhome = "{next(iter(cluster["nodes"]))}"\n{NO_SLOTS}{SYNCHRONOUS}'
    text = add_keys(text, cluster=f"witness = true\n{COMMIT_FENCE}{HEALING}", instance=instance)
    sites = "" if "[sites." in text else "[sites.dc1]\n[sites.dc2]\n[sites.dc3]\n\n"
    return text.replace("[witness]\n", f"{sites}[witness]\n")


def read_example(name: str) -> str:
    """Return a pair's example with a lab's provider and profile, and the VIP's name, for tests that edit those."""
    text = locate_example(name).read_text(encoding="utf-8")
    if "provider = " not in text:
        text = text.replace("\n\n[network]", '\nprovider = "nspawn"\nprofile = "steady"\n\n[network]')
    instance = re.findall(r"instances\.(\w+)]", text)[0]
    return re.sub(r'primary_vip = (".*")', rf'primary_vip = {{ name = "{instance}", address = \1 }}', text)


def spell_out_example(name: str) -> str:
    """Return ``spell_out_pair`` of an example."""
    return spell_out_pair(read_example(name))


def add_weak_keys(text: str) -> str:
    """Return a topology in which each omitted key with a changed default asks for its former, weaker value."""
    return write_old_defaults(text, 0)


def omit_weak_keys(text: str) -> str:
    """Return a topology without the keys of ``add_weak_keys``, for an earlier release that can't read them."""
    document = tomllib.loads(text)
    for row in CHANGED_DEFAULTS:
        for table in find_tables(document, row.table.split(".")):
            path = (*table, *row.key.split("."))
            if look_up(document, path) == row.old and row.key not in {"witness", "count"}:
                text = set_key(text, path, None)
    return text


def render_addresses(sites: str, witness_site: str = "w") -> str:
    """Return a topology of servers that has only names, addresses and sites, with a node for each letter's site."""
    nodes = (
        f'nodes.pg{number} = {{ address = "10.77.0.{20 + number}", site = "{site}" }}\n'
        for number, site in enumerate(sites, 1)
    )
    witness = (
        f'witness = {{ name = "qw", address = "10.77.0.13", site = "{witness_site}" }}\n' if witness_site else ""
    )
    top = f'name = "prod"\nprovider = "servers"\nnetwork.subnet = "10.77.0.0/24"\n{witness}'
    return f"{top}[clusters.prod]\n{''.join(nodes)}[clusters.prod.instances.shop]\n"
