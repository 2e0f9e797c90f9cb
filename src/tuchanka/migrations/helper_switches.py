"""Up to version 0.4.0, the table ``[helpers]`` had a switch for each helper."""

import tomllib

lazy from tuchanka.topology.edit import set_key

SWITCHES = (
    *("first_aid", "postgres_watch", "pacemaker_watch", "paf_order", "paf_shortcuts", "forget_address"),
    *("refuse_elsewhere", "caught_up", "fencing_at_once"),
)


def remove_helper_switches(text: str) -> str:
    """Return the topology without the former switches in ``[helpers]``, one for each of tuchanka's cluster add-ons.

    If all were off, ``stock = true`` (no add-ons) replaces them. A cluster with only some add-ons gets all: to
    ``apply`` it looks outdated, and an update changes the nodes' files before the CIB. That order is safe for new
    add-ons: the CIB names their agents, and shortens the wait for fencing, only when all nodes have them.
    """
    helpers = tomllib.loads(text).get("helpers", {})
    if all(helpers.get(name) is False for name in SWITCHES):
        text = set_key(text, ("helpers", "stock"), value=True)
    for name in filter(helpers.__contains__, SWITCHES):
        text = set_key(text, ("helpers", name), None)
    return text
