"""The tables of a topology that hold for all machines: their limits, SSH access, and the hypervisor."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, Literal, TypeAlias

from tuchanka.topology.key import Key

Accelerator: TypeAlias = Literal["auto", "kvm", "tcg"]
ACCEPT_SYSTEMS = Key(
    "servers only: the releases, such as `ubuntu 25.10`, that you accept although they are untested or mixed",
    "Description",
    change="in place",
)
UNMEASURED_FACTOR = 2.0
"""A watchdog that was not measured counts as resetting its server after this multiple of its timeout."""


@dataclass(frozen=True, slots=True)
class Limits:
    """What one machine may use: bytes of memory, number of processes and threads, bytes of each disk."""

    memory_bytes: Annotated[
        int,
        Key("the memory of each machine, in `MiB` or `GiB`; at least 256MiB", "Size", called="memory", default=2**30),
    ]
    processes: Annotated[
        int, Key("the maximum number of processes and threads of each machine", default=2048, least=256, most=65536)
    ]
    root_disk_bytes: Annotated[
        int,
        Key(
            "how much each machine may write to its root file system after the last snapshot; only written data "
            "takes disk space on the host",
            "Size",
            called="root_disk",
            default=2**31,
        ),
    ]
    data_disk_bytes: Annotated[
        int,
        Key(
            "the size of each node's data disk, `/var/lib/postgresql`; allow at least 512 MiB per instance. On "
            "servers: the size of the WAL disk, which is measured if this key is absent",
            "Size",
            called="data_disk",
            default=2**31,
            change="on servers",
        ),
    ]
    watchdog_factor: Annotated[
        float,
        Key(
            "containers only: the watchdog resets a machine after this multiple of its timeout; the cluster's "
            "timeouts allow for the delay",
            least=1,
            most=10,
        ),
    ] = 1.0
    boot_delay_s: Annotated[
        int | None,
        Key(
            "containers only: how long a machine stays silent before each boot, like a server in its self-test",
            "Duration",
            called="boot_delay",
        ),
    ] = None
    derive_settings: Annotated[
        bool,
        Key(
            "labs only: derive `shared_buffers` and four other settings from `memory` and `data_disk`, as on servers",
            change="in place",
        ),
    ] = False


@dataclass(frozen=True, slots=True)
class Ssh:
    """Access for people: the line of a ``.pub`` file, whose key is let in beside the lab's own."""

    public_key: Annotated[
        str | None,
        Key(
            "an additional public key that may log in to a lab's machines, as the line of a `.pub` file",
            "SshKey",
            default=None,
        ),
    ]
    config: Annotated[
        str | None, Key("servers only: the SSH configuration file to use instead of `~/.ssh/config`", "FilePath")
    ] = None
    hosts: Annotated[
        Mapping[str, str],
        Key(
            "servers only: the SSH destination of each machine, if it differs from the machine's name: `pg1 = "
            '"me@pg1"`',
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
            "how virtual machines run: `kvm`, emulation (`tcg`), or `auto`, which uses KVM if it works",
            default="auto",
        ),
    ]
