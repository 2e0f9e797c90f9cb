"""The host names and the TLS options that ``uri`` gives to clients. Pure."""

from tuchanka.postgres.tls import offers_tls, wanted_settings
from tuchanka.services.base import TLS_CERTIFICATE
from tuchanka.topology.endpoint import Endpoint
from tuchanka.topology.instance import Instance
from tuchanka.topology.top_keys import DOMAIN
from tuchanka.topology.types import Topology


def has_dns_names(topology: Topology) -> bool:
    """Say whether the topology names a domain that clients can resolve; only a lab's own machines know its names."""
    return not (topology.environment.owns_network or topology.adopted or topology.domain == DOMAIN.default)


def list_hosts(topology: Topology, endpoint: Endpoint) -> tuple[str, ...]:
    """Return the endpoint's DNS names, or else its addresses."""
    if has_dns_names(topology):
        return tuple(f"{host.name}.{topology.domain}" for host in endpoint.hosts)
    return endpoint.addresses


def choose_tls(topology: Topology, instance: Instance, endpoint: Endpoint, own_ca: str) -> dict[str, str]:
    """Return libpq's options for TLS; ``own_ca`` is the local file of the deployment's CA, if there is one."""
    if endpoint.is_pooled:
        is_own = not (instance.proxy and instance.proxy.certificate_file)
    else:
        is_own = wanted_settings(instance).get("ssl_cert_file") == TLS_CERTIFICATE
    if topology.adopted or not offers_tls(instance):
        return {}
    if is_own and instance.ssl != "required" and not has_dns_names(topology):
        return {}
    if is_own and own_ca and not instance.data_from:  # a single server may have brought its certificate
        return {"sslmode": "verify-full", "sslrootcert": own_ca}
    return {"sslmode": "require"}
