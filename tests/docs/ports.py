"""The manual's table of ports, from the inventories of the example for servers with each optional feature."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator

from tests.topologies import spell_out_example
from tuchanka.manage.install.inventory import list_ports
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

PORT_COLUMNS = ("port", "program", "needed with", "open on", "allow from")
PACEMAKER = spell_out_example("servers")
PATRONI = PACEMAKER.partition("standby_vips")[0].replace("fencing = { commit_fence = true }", 'stack = "patroni"')
MACHINE = '[services.{0}]\naddress = "10.77.0.14"\nsite = "dc3"\nruns = ["{0}"]\n'
ARCHIVE = '[archive]\npassphrase_file = "passphrase"\n'
TWO_ADDRESSES = r'{ address = "10.77.6.\1", client_address = "10.77.0.\1"'
PROXIED = f'{PACEMAKER}proxy = {{ machines = ["proxy"] }}\n{MACHINE.format("proxy")}'
FEATURES = {
    "Pacemaker": PACEMAKER,
    "Patroni": PATRONI.replace('rejoin = "automatic"', ""),
    "`proxy`": PROXIED,
    "`proxy.read_port`": PROXIED.replace('["proxy"] }', '["proxy"], read_port = 5732 }'),
    "`role_check`": f"{PACEMAKER}role_check = true\n",
    "no `primary_vip`": PACEMAKER.partition("primary_vip")[0],
    "backups from a standby": f'{PACEMAKER}{ARCHIVE}directory = "/mnt/archive"\nbackup_from = "standby"\n',
    "`archive.host`": f'{PACEMAKER}{ARCHIVE}host = "repository"\n{MACHINE.format("repository")}',
    "`[notify]`": f'{PACEMAKER}[notify]\ncommand = "logger"\n',
    "`[metrics]`": f'{PACEMAKER}[metrics]\nclient_networks = ["10.9.0.0/16"]\n',
    "`client_address`": re.sub(r'{ address = "10.77.0.(\d+)"', TWO_ADDRESSES, PACEMAKER).replace(
        "subnet =", 'subnet = "10.77.6.0/24"\nclient_subnet ='
    ),
}
"""What a topology has → its text. The first two are the stacks, and all others add to the first."""
ROLES = {"pg1": "nodes", "pg2": "nodes", "qw": "witness", "proxy": "proxies", "repository": "repository host"}


def _join(words: Iterable[str]) -> str:
    return ", ".join(dict.fromkeys(words))


def _load(text: str) -> Topology:
    return parse(text, "ports.toml")


def list_port_rows() -> Iterator[tuple[str, ...]]:
    """Yield a row for each port and program."""
    features, hosts, callers = (defaultdict[tuple[str, str], list[str]](list) for _ in range(3))
    # Patroni's REST API has further callers with a proxy.
    proxied = FEATURES["`proxy`"].replace(PACEMAKER, FEATURES["Patroni"])
    for feature, text in (*FEATURES.items(), ("Patroni", proxied)):
        topology = _load(text)
        for machine in topology.machines:
            for port in list_ports(topology, machine.name):
                row = f"{port.number}/{port.protocol}", port.program
                features[row] += [] if text is proxied else [feature]
                hosts[row].append(ROLES[machine.name])
                callers[row] += (ROLES[name] for name in port.callers)
                callers[row] += ["clients"] if port.networks else []
    for row, found in features.items():
        found[:] = [feature for feature in found if feature != "`proxy.read_port`" or "`proxy`" not in found]
        needed = (
            "always"
            if {*found} >= FEATURES.keys() - {"`proxy.read_port`"}
            else "Pacemaker"
            if "Pacemaker" in found
            else _join(found)
        )
        yield *row, needed, _join(hosts[row]), _join(callers[row])
