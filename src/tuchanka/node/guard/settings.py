"""What the guard of one instance is told in its JSON file."""

from dataclasses import dataclass

NOT_REWOUND = 75
"""The exit status of ``copy-check rewind`` after which Patroni may go on: it takes a base backup, or tries again."""


@dataclass(frozen=True, slots=True)
class GuardSettings:
    """``keys`` and ``fit_keys`` are the prefixes of Patroni's and the guards' keys in etcd; ``vip`` may be empty."""

    node: str
    data: str
    sockets: str
    port: int
    patroni_unit: str
    vip_unit: str
    vip: str
    etcd: list[str]
    keys: str
    fit_keys: str
    authority: str
    certificate: str
    key: str
