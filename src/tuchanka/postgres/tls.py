"""What a topology says about TLS and the addresses of an instance's servers. Pure."""

from tuchanka.postgres.effective import boolean
from tuchanka.services.base import LAB_CA, TLS_CERTIFICATE, TLS_KEY
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import list_addresses
from tuchanka.topology.types import Node

EVERYWHERE = frozenset({"*", "0.0.0.0"})  # noqa: S104 - compared, not opened


def offers_tls(instance: Instance) -> bool:
    """Say whether the servers offer TLS, which only ``settings.ssl`` turns off."""
    return boolean(instance.settings.get("ssl", "on")) != "off"


def default_settings(instance: Instance) -> dict[str, str]:
    """Return the parameters for TLS that the instance's own settings leave open.

    An instance that sets ``ssl`` itself keeps PostgreSQL's defaults: server.crt and server.key in the data directory.
    """
    if "ssl" in instance.settings:
        return {}
    if "ssl_cert_file" in instance.settings:
        return {"ssl": "on"}
    return {"ssl": "on", "ssl_cert_file": TLS_CERTIFICATE, "ssl_key_file": TLS_KEY}


def wanted_settings(instance: Instance) -> dict[str, str]:
    """Return all parameters for TLS, with the instance's own."""
    explicit = {name: value for name, value in instance.settings.items() if name.startswith("ssl")}
    return default_settings(instance) | explicit


def has_deployment_certificate(instance: Instance) -> bool:
    """Say whether the servers present certificates of the deployment's CA, and not the user's own."""
    return offers_tls(instance) and wanted_settings(instance).get("ssl_cert_file") == TLS_CERTIFICATE


def format_required_tls(instance: Instance) -> str:
    """Return the sslmode options to append to a connection string from any node of the deployment to the instance.

    They are empty unless the instance requires TLS. Only its own nodes know the CA of a user's certificate.
    """
    if instance.ssl != "required":
        return ""
    return f" sslmode=verify-ca sslrootcert={LAB_CA}" if has_deployment_certificate(instance) else " sslmode=require"


def listens_everywhere(instance: Instance) -> bool:
    """Say whether the servers listen on all addresses."""
    return not EVERYWHERE.isdisjoint(instance.listen_addresses)


def listen_addresses(instance: Instance, node: Node) -> str:
    """Return the value of ``listen_addresses``: the instance's own addresses, and those that the cluster needs."""
    if listens_everywhere(instance):
        return "*" if "*" in instance.listen_addresses else "0.0.0.0"  # noqa: S104 - the user has asked for it
    needed = ("127.0.0.1", *map(str, list_addresses(node)), *(str(vip.address) for vip in instance.server_vips))
    return ",".join(dict.fromkeys((*needed, *instance.listen_addresses)))
