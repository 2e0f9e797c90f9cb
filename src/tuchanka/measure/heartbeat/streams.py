"""What beats in a lab: a writer through the endpoint, a reader through each standby VIP, a probe of each node."""

from collections.abc import Iterator
from dataclasses import replace

from tuchanka.base.quoting import literal
from tuchanka.measure.client.cancelling import CancellingWriter
from tuchanka.measure.client.identity import SERVER
from tuchanka.measure.client.pool import Connections, Pool
from tuchanka.measure.client.statement import Statement
from tuchanka.measure.client.streams import STANDBYS, Node, Reader, Stream, Writer, role_query
from tuchanka.measure.client.target import Target
from tuchanka.measure.heartbeat.config import InstanceConfig

APPLICATION_NAME = "tuchanka-heartbeat"
INSERT = "INSERT INTO public.beat (run, seq, written_mono) VALUES ($1, $2, $3)"
WRITE = f"{INSERT} RETURNING {SERVER}"
WRITE_ONCE = Statement("beat", f"{INSERT} ON CONFLICT DO NOTHING", is_prepared=False)
READ_NEWEST = "SELECT seq, written_mono FROM public.beat WHERE run = $1 ORDER BY seq DESC LIMIT 1"
POOLED, LOGINS_APART_S = 16, 0.5
"""PgBouncer holds each login until it has a primary. With a login for each beat, all of them would fall due at that
moment, and delay the first commit."""
ATTEMPTS_APART_S = 0.2
"""An attempt at a list of hosts outlives its beat, because it waits ``connect_timeout`` for each silent host."""
POOLED_DEADLINE = 0.5
"""The share of the deadline for a write through PgBouncer, which lets clients wait where others are refused."""


def streams(run: str, instance: InstanceConfig) -> Iterator[Stream]:
    """Yield the periodic probes of an instance: a writer, a reader for each standby VIP, a role probe for each node.

    ``run`` identifies this run's rows. Statements are prepared, because the servers share their CPUs with the probes.
    """

    def find_target(address: str, attributes: str = "any", port: int = 0) -> Target:
        account = {"dbname": instance.database, "user": instance.user, "password": instance.password}
        options = {"application_name": APPLICATION_NAME}
        return Target.plain(address, port or instance.port, target_session_attrs=attributes, **options, **account)

    def pool(address: str, statement: str) -> Pool:
        return Pool(find_target(address), prepare=f"PREPARE beat AS {statement}")

    name, write = instance.name, Statement("beat", WRITE, is_prepared=not instance.is_pooled)
    endpoint = find_target(instance.primary, instance.attributes, instance.proxy_port)
    endpoint = replace(endpoint, is_forwarded=instance.is_forwarded)
    prepare = "" if instance.cancels else write.preparation
    writers = Pool(endpoint, prepare=prepare)
    if instance.is_pooled or instance.hosts[1:]:
        apart_s = LOGINS_APART_S if instance.is_pooled else ATTEMPTS_APART_S
        writers = Connections(endpoint, POOLED, hanging="SELECT 0", at_once=True, apart_s=apart_s, prepare=prepare)
    if instance.cancels:
        yield CancellingWriter(name, lambda seq, t: WRITE_ONCE.call(literal(run), seq, repr(t)), writers)
    else:
        yield Writer(name, lambda seq, t: write.call(literal(run), seq, repr(t)), writers)
    for reader in instance.readers:
        yield Reader(name, reader.vip, f"EXECUTE beat({literal(run)})", pool(reader.address, READ_NEWEST))
    for probe in instance.probes:
        connections = pool(probe.address, role_query(standbys=STANDBYS))
        yield Node(name, probe.node, ["EXECUTE beat"], connections, node_names=instance.node_names)
