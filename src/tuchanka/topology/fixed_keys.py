"""Why ``apply`` can't change a key. The reference and the refusals both use these reasons. Pure."""

from collections.abc import Mapping

IN_A_LAB = "a lab's machines and network are built with this value"
ADOPTED = "it describes a cluster that other tools have configured"
IN_THE_STORE = "the backups are in that store, and only a second repository lets you retire it"
REASONS: Mapping[str, str] = {
    "name": "the deployment's state and the path of its archive have this name",
    "provider": "the data is on that provider's machines",
    "locale": "the databases were created with this locale, and their indexes are sorted by it",
    "postgresql": "the data files have that version's format",
    "network.host": IN_A_LAB,
    "network.round_trip_ms": IN_A_LAB,
    "network.bandwidth_mbit": IN_A_LAB,
    "witness.trust_subnet": "clients in the witness's subnet may depend on their access",
    "libvirt": IN_A_LAB,
    "archive.endpoint": IN_THE_STORE,
    "archive.bucket": IN_THE_STORE,
    "archive.store": IN_THE_STORE,
    "clusters.*.stack": "neither cluster manager can take over the other's record of which copy has all commits",
    "clusters.*.postgresql": "the data files have that version's format",
    "clusters.*.found": ADOPTED,
    "clusters.*.nodes.*.address": "Corosync and etcd identify a running member by its address",
    "clusters.*.nodes.*.bmc": IN_A_LAB,
    "clusters.*.nodes.*.known_as": ADOPTED,
    "clusters.*.instances.*.port": "a server has only one port, so all copies and clients would have to stop at once",
    "clusters.*.instances.*.postgresql": "the data files have that version's format",
    "clusters.*.instances.*.data_directory": "the data files are in that directory",
    "clusters.*.instances.*.wal_directory": "the WAL is in that directory",
    "clusters.*.instances.*.synchronous.through_vip": "the running standby replicates from that address",
    "clusters.*.instances.*.found": ADOPTED,
}
"""By a key, or by a table for all its keys; ``*`` stands for a name."""


def find_reason(key: str) -> str:
    """Return why ``apply`` can't change the key with this dotted path; empty if no reason is known."""
    parts = key.split(".")
    for pattern, reason in REASONS.items():
        words = pattern.split(".")
        if len(words) <= len(parts) and all(word in {"*", part} for word, part in zip(words, parts, strict=False)):
            return reason
    return ""
