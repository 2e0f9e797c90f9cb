"""Shuts the clients of a primary out before its peer can replace it, whichever processes still run.

The kernels renew the lease (``lease.nft``), so neither keeper has to run for that. A keeper only says whether its
copy needs the lease, and waits for the end of the peer's lease before a promotion.
"""

import logging
from pathlib import Path
from string import Template

from tuchanka.node.pair.firewall import NFT_S, list_link_ports
from tuchanka.node.pair.local_copy import LocalCopy
from tuchanka.node.pair.settings import Settings

LOG = logging.getLogger(__name__)
RULES = Template(Path(__file__).with_name("lease.nft").read_text(encoding="utf-8"))
TABLE = "tuchanka-lease-{instance}"
LONGEST_RECENT_MS = 500
"""Corosync sends at least every 200 ms."""
MARGIN_MS = 200
"""For a packet's way, and for clocks that differ. The promotion takes further time."""
ZERO = bytes(4)
NO_VIP = "0.0.0.0"  # noqa: S104 - no packet has this destination
RETRY_S = 1.0


def derive_lease_ms(membership_ms: int) -> int:
    """Return the longest lease that ends before the peer forms its own membership. Pure."""
    return membership_ms - min(membership_ms // 4, LONGEST_RECENT_MS)


def render_rules(settings: Settings, links: list[int]) -> str:
    """Return the script that loads the rules, and keeps the sets' elements. Pure."""
    return RULES.substitute(
        table=TABLE.format(instance=settings.instance),
        links=", ".join(map(str, links)),
        vips=", ".join(settings.proxy_vips) or NO_VIP,
        recent=f"{min(settings.lease_ms // 3, LONGEST_RECENT_MS)}ms",
        lease=f"{settings.lease_ms}ms",
        granted=f"{settings.lease_ms + MARGIN_MS}ms",
    )


class Lease:
    """The table of one instance. While the port is *gated*, it takes data only during the lease."""

    def __init__(self, settings: Settings, copy: LocalCopy) -> None:
        self.settings, self.copy, self.host = settings, copy, copy.host
        self._table, self._port = TABLE.format(instance=settings.instance), settings.port.to_bytes(2, "big")
        self._gated = f"inet {self._table} gated"
        self._loaded, self._error, self._retry_at = "", "", 0.0
        self._has_expired = self._was_gated = self._was_vip_gated = False

    def has_table(self) -> bool:
        """Say whether the rules are loaded; a reload of the host's firewall may remove them."""
        return self.host.has_table(self._table)

    def is_gated(self) -> bool:
        """Say whether the server's clients depend on the lease."""
        return bool(self.settings.lease_ms) and self.host.has_element(self._table, "gated", self._port)

    def is_valid(self) -> bool:
        """Say whether the peer has renewed this node's lease in time."""
        return self.host.has_element(self._table, "lease", ZERO)

    def has_peers_lease_ended(self) -> bool:
        """Say whether this node has renewed no lease for as long as a lease lasts."""
        return not self.host.has_element(self._table, "granted", ZERO)

    def keep(self) -> int:
        """Load the rules, and gate the port of a primary that the peer could replace; return the lease's ms, or 0.

        The port is gated only during a valid lease, so a network that changes TTLs shuts no client out. A demoted
        primary stays gated until the peer is back, since its data may be old. A removed table comes back with
        its gate, since the peer may be gone by then.
        """
        if not self.settings.lease_ms:
            if self.has_table():
                self._run_nft(f"delete table inet {self._table}\n")
            return 0
        rules = render_rules(self.settings, list_link_ports(self.host.read_corosync_conf()))
        gate = f"flush set {self._gated}\nadd element {self._gated} {{ {self.settings.port} }}\n"
        is_missing = not self.has_table()
        if (rules != self._loaded or is_missing) and self._run_nft(rules + gate * (is_missing and self._was_gated)):
            self._loaded = rules
        is_gated, is_valid = self.is_gated(), self.is_valid()
        if self.settings.proxy_vips:
            self._keep_vip_gate(is_valid=is_valid, was_removed=is_missing)
        if self.copy.is_sole() or (is_valid and self.copy.is_standby()):
            self.admit_clients()
        elif is_valid and not is_gated and self.copy.is_primary() and self.host.has_pacemaker():
            self._run_nft(gate)
        is_gated = self.is_gated()
        self._was_gated = is_gated or (self._was_gated and not self.has_table())
        has_expired = is_gated and not is_valid
        if has_expired and not self._has_expired:
            LOG.warning("clients wait, because %s has not renewed the primary's lease", self.settings.peer)
        self._has_expired = has_expired
        return self.settings.lease_ms * is_gated

    def _keep_vip_gate(self, *, is_valid: bool, was_removed: bool) -> None:
        """Let the proxies' VIP answer only during the lease, unless this copy is the sole one.

        The peer's commit fence would start that VIP, whichever role this copy has.
        """
        is_gated = self.host.has_element(self._table, "vip_gated", ZERO)
        needs_gate = (is_valid and self.host.has_pacemaker()) or (was_removed and self._was_vip_gated)
        self._was_vip_gated = (is_gated or needs_gate) and not self.copy.is_sole()
        if is_gated and not self._was_vip_gated:
            self._run_nft(f"flush set inet {self._table} vip_gated\n")
        elif self._was_vip_gated and not is_gated:
            self._run_nft(f"add element inet {self._table} vip_gated {{ 0 }}\n")

    def admit_clients(self) -> None:
        """Let clients in without a lease. The caller knows that this copy can't be replaced as the primary."""
        if self.is_gated():
            self._run_nft(f"flush set {self._gated}\n")

    def _run_nft(self, script: str) -> bool:
        if self.host.read_clock() < self._retry_at:
            return False
        error = self.host.run_command(["nft", "-f", "-"], NFT_S, script)
        if error:
            self._retry_at = self.host.read_clock() + RETRY_S
        if error and error != self._error:
            LOG.error("cannot change the primary's lease: %s", error)
        self._error = error
        return not error
