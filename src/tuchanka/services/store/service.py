"""The store as a service: packages, files and units of its machine.

One copy of everything, on the machine's data disk: it is as durable as that disk, and no more. Swift keeps a hash
with each object; its auditor puts aside what has been damaged. Source: OpenStack Swift, "Instructions for a Multiple
Server Swift Installation" and "S3/Swift REST API Comparison Matrix"; the sample files of the packages.
"""

import json
from collections.abc import Iterator, Mapping
from importlib import resources

from tuchanka.base.files import File
from tuchanka.services.base import LAB_CA, TLS_CERTIFICATE, TLS_KEY, HostedService
from tuchanka.services.claims import OwnedPath, Port
from tuchanka.services.store import ACCESS_KEY, PORT, REGION, SECRET
from tuchanka.services.templating import fill, render_timer
from tuchanka.topology.types import BUCKET, STORE, Topology

PACKAGE = "tuchanka.services.store"
HASH = "store_hash"
"""The name of the secret with which Swift hashes names: with another one it finds nothing of what it has."""
FOLDER = "/etc/swift"
DEVICES = "/srv/node"
PROGRAM = "/usr/lib/tuchanka/store"
SYSTEMD = "/etc/systemd/system"
PROXY_PORT, CACHE_PORT = 8080, 11211
SERVERS = {"account": 6202, "container": 6201, "object": 6200}
"""Swift's servers behind the proxy, and their ports, which no other machine reaches."""
PART_POWER = 6
OF_OTHERS = ("memcached", "nginx")
"""Debian's units that systemd doesn't start again by itself."""
RUNNING = (
    "memcached.service",
    *(f"swift-{name}.service" for name in SERVERS),
    # What a server that was away for a moment has not been told, and what has been damaged.
    "swift-object-updater.service",
    "swift-object-auditor.service",
    "swift-proxy.service",
    "nginx.service",
)
UNITS = (*RUNNING, "store-bucket.service", "store-tidy.timer")


class StoreService(HostedService):
    """Swift with its S3 interface, and nginx for TLS."""

    name = STORE
    faults = (
        "store-off",
        "store-hung",
        "store-slow",
        "store-full",
        "store-forbidden",
        "store-corrupted",
        "store-then-primary",
    )

    def machine_packages(self) -> tuple[str, ...]:
        """Return the packages of the S3 store's machine; the login at Swift's proxy needs memcached."""
        return ("swift-proxy", *(f"swift-{name}" for name in SERVERS), "memcached", "nginx-light")

    def secrets(self, topology: Topology) -> tuple[str, ...]:
        """Return the names of the secret key, and of the salt of Swift's hashes."""
        return (SECRET, HASH)

    def files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → file of the store's machine, without the secrets."""
        servers = {
            f"{FOLDER}/{name}-server.conf": File(
                fill(PACKAGE, "server.conf.j2", name=name, port=port, devices=DEVICES)
            )
            for name, port in SERVERS.items()
        }
        values = {
            "name": f"{machine}.{topology.domain}",
            "certificate": TLS_CERTIFICATE,
            "key": TLS_KEY,
            "port": PORT,
            "proxy": PROXY_PORT,
        }
        # The object servers of one copy have nothing to copy: what is done is to forget.
        tidied = [name for name in SERVERS if name != "account"]
        program = resources.files(PACKAGE).joinpath("own_store.py").read_text(encoding="utf-8")
        return {
            **servers,
            **{
                f"{SYSTEMD}/{unit}.service.d/store.conf": File(fill(PACKAGE, "restart.conf.j2")) for unit in OF_OTHERS
            },
            "/etc/nginx/nginx.conf": File(fill(PACKAGE, "nginx.conf.j2", **values)),
            PROGRAM: File(f"#!/usr/bin/python3\n{program}", mode=0o755),
            f"{SYSTEMD}/store-bucket.service": File(fill(PACKAGE, "bucket.service.j2", program=PROGRAM)),
            **render_timer(PACKAGE, "tidy", "store-tidy", servers=tidied, folder=FOLDER),
        }

    def secret_files(self, topology: Topology, machine: str, secrets: Mapping[str, str]) -> Mapping[str, File]:
        """Return path → file with secrets: the settings of Swift's proxy and the check program, and the salt."""
        from tuchanka.services.store.own_store import SETTINGS  # noqa: PLC0415 - its HTTP client is slow

        account, _, user = ACCESS_KEY.partition(":")
        places = topology.archive.repositories.values() if topology.archive else ()
        region = next((place.region for place in places if place.store == machine), REGION)
        proxy = fill(
            PACKAGE,
            "proxy-server.conf.j2",
            port=PROXY_PORT,
            account=account,
            user=user,
            key=secrets[SECRET],
            region=region,
        )
        settings = {
            "host": f"{machine}.{topology.domain}",
            "port": PORT,
            "ca": LAB_CA,
            "bucket": BUCKET,
            "region": region,
            "key": ACCESS_KEY,
            "secret": secrets[SECRET],
            "units": RUNNING,
            "devices": f"{DEVICES}/.",
        }
        return {
            f"{FOLDER}/proxy-server.conf": _of_swift(proxy),
            f"{FOLDER}/swift.conf": _of_swift(fill(PACKAGE, "swift.conf.j2", salt=secrets[HASH])),
            str(SETTINGS): File(json.dumps(settings, indent=1) + "\n", mode=0o600),
        }

    def list_ports(self, topology: Topology, machine: str) -> Iterator[Port]:
        """Yield the port of S3, and the local ports of Swift and its cache."""
        yield Port(PORT, "the S3 store", tuple(other.name for other in topology.machines))
        for number in (PROXY_PORT, *SERVERS.values(), CACHE_PORT):
            yield Port(number, "Swift", bind="loopback")

    def list_paths(self, topology: Topology, machine: str) -> Iterator[OwnedPath]:
        """Yield the directories of the objects and of the rings."""
        yield from (OwnedPath(path, "the S3 store's state") for path in (DEVICES, FOLDER))

    def prepare(self, topology: Topology, machine: str) -> str:
        """Return the script that makes Swift's rings: one device, one copy of everything."""
        rings = fill(PACKAGE, "rings.py.j2", folder=FOLDER, servers=SERVERS, part_power=PART_POWER)
        return fill(PACKAGE, "prepare.sh.j2", rings=rings, devices=DEVICES)

    def units(self, topology: Topology, machine: str) -> tuple[str, ...]:
        """Return the units of the S3 store that start on boot."""
        return UNITS

    def certified(self, topology: Topology, machine: str) -> bool:
        """Say that the machine needs a certificate, because the S3 store uses TLS."""
        return True

    def recertify(self, topology: Topology, machine: str) -> str:
        """Return the command that makes nginx load a renewed certificate; running uploads continue."""
        return "systemctl try-reload-or-restart nginx"

    def check(self, topology: Topology, machine: str) -> str:
        """Return the command that prints the S3 store's problems: stopped units, a failing request, a full disk."""
        return f"{PROGRAM} check"


def _of_swift(text: str) -> File:
    return File(text, mode=0o600, owner="swift", group="swift")
