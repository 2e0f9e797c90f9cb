"""The host names and the TLS options that ``uri`` gives to clients. Pure."""

from tuchanka.postgres.tls import has_deployment_certificate, offers_tls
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


def choose_tls(topology: Topology, instance: Instance, endpoint: Endpoint, ca_file: str) -> dict[str, str]:
    """Return libpq's options for TLS; ``ca_file`` is where clients have the certificate of the deployment's CA."""
    if endpoint.is_pooled:
        is_of_deployment = not (instance.proxy and instance.proxy.certificate_file)
    else:
        is_of_deployment = has_deployment_certificate(instance)
    if topology.adopted or not offers_tls(instance):
        return {}
    if is_of_deployment and instance.ssl != "required" and not has_dns_names(topology):
        return {}
    is_named = "ssl_cert_file" in instance.settings or endpoint.is_pooled
    if is_of_deployment and (is_named or not instance.data_from):  # a single server may have brought its certificate
        return {"sslmode": "verify-full", "sslrootcert": ca_file}
    return {"sslmode": "require"}
