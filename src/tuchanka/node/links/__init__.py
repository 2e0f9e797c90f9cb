"""The link watch of a node with two networks, which the event recorder runs; see docs/setups.md#two-networks.

Five times per second, the watch pings the other machines on both networks. A machine that has answered only on the
client network for three rounds gets a *detour*: a rule sends TCP to it through the routing table 5432. So all other
programs know only one address for each node. Both nodes take a detour if either needs it, which satisfies a strict
reverse-path filter. The witness has no watch, so the nodes call it again from their client addresses. If a network
manager removes the replication address, the loopback interface has that address until it returns. A machine with only
the client network gets permanent routes from ``tuchanka-routes.service``.

Corosync sends on both links (``link_mode: active``), because it would otherwise lose its token before it gives a link
up. A reload keeps the mode, so the file /etc/corosync/link-mode makes ``apply`` restart each node.
"""
