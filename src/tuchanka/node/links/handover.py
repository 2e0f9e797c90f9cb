"""Asks the cluster software to move this node's primaries. The move is that software's own switchover.

A node ranks its evidence of the client network: nothing, a carrier, another node, another machine, a gateway. It
yields to a node that it reaches only on the replication network, and whose rank has been higher for Corosync's token
timeout or Patroni's ``retry_timeout``. A risen rank counts only after 10 s, because a switch's ports do not return
together. Under Pacemaker, the attribute ``client-network-lost`` lowers the score by a finite amount, so the primary
stays if no standby may be promoted. Patroni may promote a third node that has lost that network, which then hands
over.
"""

import base64
import json
import ssl
from collections.abc import Collection, Mapping
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any

from tuchanka.node.links.settings import CUT_OFF_ATTRIBUTE, LinkSettings

SWITCHOVER_S = 60.0
MOST_LAG_BYTES = 16 << 20


def render_attribute_update(*, is_cut_off: bool) -> str:
    """Return the script that tells a running Pacemaker; a stopped Pacemaker has forgotten the attribute. Pure."""
    change = "--update 1" if is_cut_off else "--delete"
    return f"! systemctl is-active --quiet pacemaker || exec attrd_updater --name {CUT_OFF_ATTRIBUTE} {change}"


def choose_candidate(view: Mapping[str, Any], node: str, better_nodes: Collection[str]) -> str:
    """Return the standby that should replace this node, by Patroni's ``/cluster``; empty for no move. Pure."""
    members = view.get("members", ())
    if view.get("pause") or not any((member["name"], member["role"]) == (node, "leader") for member in members):
        return ""
    ranks = []
    for member in members:
        if member["name"] not in better_nodes or member.get("state") != "streaming":
            continue
        if member.get("tags", {}).get("nofailover"):
            continue
        if isinstance(member.get("lag"), int) and member["lag"] <= MOST_LAG_BYTES:
            ranks.append((member["role"] == "replica", member["lag"], str(member["name"])))
    return min(ranks)[2] if ranks else ""


def switch_patroni(settings: LinkSettings, port: int, better_nodes: Collection[str]) -> str:
    """Ask the local Patroni for a switchover if it is the leader, and return why that has failed, if it has."""
    try:
        view = json.loads(_ask_patroni(settings, port, "/cluster"))
        if candidate := choose_candidate(view, settings.node, better_nodes):
            _ask_patroni(settings, port, "/switchover", {"leader": settings.node, "candidate": candidate})
    except (OSError, HTTPException, ValueError) as error:
        return f"Patroni on port {port}: {error}"
    return ""


def _ask_patroni(settings: LinkSettings, port: int, path: str, body: Mapping[str, str] | None = None) -> str:
    secrets = dict(line.split("=", 1) for line in Path(settings.secrets).read_text(encoding="utf-8").splitlines())
    login = base64.b64encode("{PATRONI_RESTAPI_USERNAME}:{PATRONI_RESTAPI_PASSWORD}".format_map(secrets).encode())
    context, headers = ssl.create_default_context(cafile=settings.authority), {"Authorization": b"Basic " + login}
    with closing(HTTPSConnection("127.0.0.1", port, timeout=SWITCHOVER_S, context=context)) as connection:
        connection.request("POST" if body else "GET", path, json.dumps(body).encode() if body else None, headers)
        response = connection.getresponse()
        text = response.read().decode(errors="replace")
    if response.status != HTTPStatus.OK:
        raise HTTPException(text.strip())
    return text
