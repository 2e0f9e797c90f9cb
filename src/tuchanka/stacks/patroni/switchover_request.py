"""Asks the primary's Patroni for a switchover without patronictl, whose start would keep paused clients waiting.

Source: Patroni, "Patroni REST API": POST /switchover.
"""

from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import UNLIMITED_S
from tuchanka.machines.base import Node
from tuchanka.services.base import PATRONI_CA
from tuchanka.stacks.patroni.names import SECRETS, InstanceNames
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

REQUEST = """
import base64, http.client, json, os, ssl, sys
config, authority, place, leader, candidate = sys.argv[1:]
connection = http.client.HTTPConnection(place)
if "\\n  certfile:" in open(config).read():
    connection = http.client.HTTPSConnection(place, context=ssl.create_default_context(cafile=authority))
login = base64.b64encode("{PATRONI_RESTAPI_USERNAME}:{PATRONI_RESTAPI_PASSWORD}".format_map(os.environ).encode())
body = json.dumps({"leader": leader, "candidate": candidate}).encode()
connection.request("POST", "/switchover", body, {"Authorization": b"Basic " + login})
response = connection.getresponse()
print(response.status, response.read().decode())
"""
WITH_SECRETS = f'set -a; . {SECRETS}; exec python3 -ISBc "$@"'


async def request_switchover(primary: Node, cluster: Cluster, instance: Instance, candidate: str) -> None:
    """Ask Patroni's REST API on ``primary`` to switch over to ``candidate``; return when the leader key has moved.

    Raises ``CommandFailed`` if Patroni does not answer, and ``DeploymentError`` with its reason if it refuses.
    """
    names = InstanceNames(instance)
    place = f"{cluster.node(primary.name).address}:{names.api_port}"
    argv = ["sh", "-c", WITH_SECRETS, "switchover", REQUEST, names.config, PATRONI_CA, place, primary.name, candidate]
    status, _, reason = (await primary.run(argv, timeout=UNLIMITED_S)).stdout.strip().partition(" ")
    if status != "200":
        hint = f"run 'tuchanka logs {primary.name}' to find the cause"
        what = f"Patroni refused the switchover: {reason}"
        raise DeploymentError(what, where=instance.name, hint=hint, code="patroni-refused")
