"""The tables of a topology that hold for all machines: their limits, SSH access, and the hypervisor."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, Literal, TypeAlias

from tuchanka.topology.key import Key

Accelerator: TypeAlias = Literal["auto", "kvm", "tcg"]
UNMEASURED_FACTOR = 2.0
"""A watchdog that was not measured counts as resetting its server after this multiple of its timeout."""


@dataclass(frozen=True, slots=True)
class Limits:
    """What one machine may use: bytes of memory, number of processes and threads, bytes of each disk."""

    memory_bytes: Annotated[
        int,
        Key("what one machine may use, with `MiB` or `GiB`; at least 256MiB", "Size", called="memory", default=2**30),
    ]
    processes: Annotated[int, Key("processes and threads of one machine", default=2048, least=256, most=65536)]
    root_disk_bytes: Annotated[
        int,
        Key(
            "how much one machine may write to its root since the last snapshot; the host's disk has to give only "
            "what is written",
            "Size",
            called="root_disk",
            default=2**31,
        ),
    ]
    data_disk_bytes: Annotated[
        int,
        Key(
            "the same for the data of all its instances, `/var/lib/postgresql`; plan at least 512 MiB for each "
            "instance. On servers: the size of the WAL disk, which is read from them where the key is absent",
            "Size",
            called="data_disk",
            default=2**31,
            change="on servers",
        ),
    ]
    watchdog_factor: Annotated[
        float,
        Key(
            "in containers: the watchdog resets after this multiple of its timeout, and the timeouts allow for it",
            least=1,
            most=10,
        ),
    ] = 1.0


@dataclass(frozen=True, slots=True)
class Ssh:
    """Access for people: the line of a ``.pub`` file, whose key is let in beside the lab's own."""

    public_key: Annotated[
        str | None,
        Key("a public key that is let in beside the lab's own: the line of a `.pub` file", "SshKey", default=None),
    ]
    config: Annotated[str | None, Key("on servers: a file in place of `~/.ssh/config`", "FilePath")] = None
    hosts: Annotated[
        Mapping[str, str],
        Key(
            'on servers: what ssh calls a node, if that differs: `pg1 = "me@db1"`',
            "SshHost",
            names="HostName",
            default={},
        ),
    ] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Libvirt:
    """What only virtual machines have: the host's processor runs them (KVM), or an emulated one (TCG)."""

    accelerator: Annotated[
        Accelerator,
        Key(
            "what runs virtual machines: KVM, emulation (`tcg`), or with `auto` KVM where it can run any kernel",
            default="auto",
        ),
    ]
