"""The program of the server's machine that tells Zabbix of the lab: its template, its clusters and its machines.

It asks the server's API, as people's own scripts do, and stands alone, with nothing but the standard library.
Source: Zabbix, "API"; "configuration.import".
"""

import json
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Mapping
from pathlib import Path
from typing import Any

SETTINGS = Path("/etc/tuchanka/zabbix.json")
ANSWER_S = 30
READY_S = 90
PAUSE_S = 0.5
ADMIN = "Admin"
FIRST_PASSWORD = "zabbix"  # noqa: S105 - Zabbix's default, which is changed here
GROUP = "tuchanka"
DEFAULT_HOST = "Zabbix server"
PSK = 2
"""What the API calls a connection by pre-shared key."""
IMPORTED = ("template_groups", "templates", "items", "triggers", "discoveryRules")
MACROS = {
    # A lost node is the cluster's problem for so long, and only then one of its own.
    "{$AGENT.TIMEOUT}": "1d",
    # The machines of a lab share one computer, and each of them sees its load.
    "{$LOAD_AVG_PER_CPU.MAX.WARN}": "100",
    "{$CPU.UTIL.CRIT}": "101",
}
"""Of the template for machines, what is different in a lab."""
UNREAD = (
    "select r.error from public.items i join public.item_rtdata r using (itemid) "
    "where i.key_ = 'tuchanka.metrics' and r.state = 1"
)


class Refused(Exception):
    """The API said no."""


class Api:
    """Zabbix's API, by one login."""

    def __init__(self, settings: Mapping[str, Any]) -> None:
        self.url = settings["url"]
        self.context = ssl.create_default_context(cafile=settings["ca"])
        self.session = ""

    def call(self, method: str, params: object) -> Any:
        """Return the result of a JSON-RPC method; raise ``OSError`` without an answer, ``Refused`` for an error."""
        body = {"jsonrpc": "2.0", "method": method, "params": params, "id": 1}
        request = urllib.request.Request(self.url, json.dumps(body).encode())  # noqa: S310 - the lab's own
        request.add_header("Content-Type", "application/json-rpc")
        if self.session:
            request.add_header("Authorization", f"Bearer {self.session}")
        with urllib.request.urlopen(request, timeout=ANSWER_S, context=self.context) as answer:  # noqa: S310
            reply = json.load(answer)
        if "error" in reply:
            raise Refused(f"{method}: {reply['error'].get('data')}")
        return reply["result"]

    def log_in(self, password: str) -> None:
        """Log in as the administrator. If Zabbix still has its default password, change that to ``password``."""
        try:
            self.session = self.call("user.login", {"username": ADMIN, "password": password})
        except Refused:
            self.session = self.call("user.login", {"username": ADMIN, "password": FIRST_PASSWORD})
            (me,) = self.call("user.get", {"filter": {"username": ADMIN}, "output": ["userid"]})
            self.call("user.update", {**me, "current_passwd": FIRST_PASSWORD, "passwd": password})
            self.session = ""
            self.log_in(password)

    def ensure(self, kind: str, values: Mapping[str, Any], *, at_first: Mapping[str, Any] | None = None) -> str:
        """Create or update the object that the first value names; return its ID. Only creation sets ``at_first``."""
        key = {"hostgroup": "groupid"}.get(kind, f"{kind}id")
        name = next(iter(values))
        existing = self.call(f"{kind}.get", {"filter": {name: [values[name]]}, "output": [key]})
        if not existing:
            return str(self.call(f"{kind}.create", {**values, **(at_first or {})})[f"{key}s"][0])
        if len(values) > 1:
            self.call(f"{kind}.update", {**existing[0], **values})
        return str(existing[0][key])


def wait(api: Api) -> None:
    """Wait until the API answers, as server and frontend start side by side; at the deadline, raise its error."""
    end = time.monotonic() + READY_S
    while True:
        try:
            api.call("apiinfo.version", [])
        except (OSError, ValueError):
            if time.monotonic() > end:
                raise
            time.sleep(PAUSE_S)
        else:
            return


def make_hosts(settings: Mapping[str, Any]) -> None:
    """Import the template, and make a host of all clusters together and one of each machine."""
    api = Api(settings)
    wait(api)
    api.log_in(settings["password"])
    rules = {one: {"createMissing": True, "updateExisting": True} for one in IMPORTED}
    source = Path(settings["imported"]).read_text(encoding="utf-8")
    api.call("configuration.import", {"format": "json", "source": source, "rules": rules})
    groups = [{"groupid": api.ensure("hostgroup", {"name": GROUP})}]
    clusters = settings["clusters"]
    templates = [_template(api, clusters["template"])]
    api.ensure("host", {"host": clusters["host"], "groups": groups, "templates": templates})
    linux = _template(api, settings["machine_template"])
    agent = settings["agent"]
    for name, address in settings["machines"].items():
        interface = {"type": 1, "main": 1, "useip": 1, "ip": address, "dns": "", "port": agent["port"]}
        host = {
            "host": name,
            "groups": groups,
            "templates": [linux],
            "macros": [{"macro": macro, "value": value} for macro, value in MACROS.items()],
            "tls_connect": PSK,
            "tls_accept": PSK,
            "tls_psk_identity": agent["identity"],
            "tls_psk": agent["psk"],
        }
        api.ensure("host", host, at_first={"interfaces": [interface]})
    for found in api.call("host.get", {"filter": {"host": [DEFAULT_HOST]}, "output": ["hostid"]}):
        api.call("host.delete", [found["hostid"]])


def _template(api: Api, name: str) -> dict[str, str]:
    (found,) = api.call("template.get", {"filter": {"host": [name]}, "output": ["templateid"]})
    return {"templateid": found["templateid"]}


def problems(settings: Mapping[str, Any]) -> list[str]:
    """Return what is wrong with the server and everything around it."""
    units = settings["units"]
    done = subprocess.run(["systemctl", "is-active", *units], stdout=subprocess.PIPE, encoding="utf-8", check=False)
    states = zip(units, done.stdout.split(), strict=False)
    wrong = [f"{unit} is {state}" for unit, state in states if state != "active"]
    if wrong:
        return wrong
    try:
        Api(settings).call("apiinfo.version", [])
    except (OSError, ValueError, Refused) as error:
        return [f"its frontend doesn't answer: {error}"]
    asked = ["setpriv", "--reuid=zabbix", "--regid=zabbix", "--init-groups", "psql", "-Atc", UNREAD, "zabbix"]
    said = subprocess.run(asked, stdout=subprocess.PIPE, encoding="utf-8", check=False, cwd="/").stdout
    return [f"Zabbix can't read the state of the clusters: {line}" for line in said.splitlines()]


def main() -> int:
    """Make the hosts, or print the problems (``check``)."""
    settings = json.loads(SETTINGS.read_text(encoding="utf-8"))
    if sys.argv[1:] == ["check"]:
        for line in problems(settings):
            print(f"Zabbix: {line}")  # noqa: T201 - it is its output
        return 0
    try:
        make_hosts(settings)
    except (OSError, ValueError, Refused) as error:
        print(f"Zabbix can't be configured for the lab: {error}", file=sys.stderr)  # noqa: T201
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
