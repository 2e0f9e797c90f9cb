"""The SSH server through which ``fence_virsh`` on a lab's nodes reaches the lab's libvirt.

The server listens only in the lab's network namespace, and has a private ``/etc/passwd`` with a login for each node.
A login gets ``fence_shell.sh``, and no access to the host.

In a lab, ``fence_virsh`` needs no parameters, but the host needs openssh-server. Emulated machines need
``device_start_s`` and ``device_timeout_s`` above 10 s.
"""

import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path

from tuchanka.base.errors import HostError
from tuchanka.base.files import write_atomically
from tuchanka.machines import programs
from tuchanka.machines.providers.bmc.control import password
from tuchanka.machines.providers.libvirt.hypervisor import ANSWER_S, LibvirtPaths
from tuchanka.machines.providers.paths import LabPaths
from tuchanka.topology.failover import HYPERVISOR_LOGIN

SSHD = Path("/usr/sbin/sshd")
SHELL = Path(__file__).with_name("fence_shell.sh")
CONFIG = """\
ListenAddress {address}
HostKey "{key}"
PidFile "{folder}/pid"
UsePAM no
AuthenticationMethods password
PermitRootLogin yes
DisableForwarding yes
PermitUserRC no
PrintMotd no
PrintLastLog no
StrictModes no
ForceCommand {command}
"""
START = f"""\
folder=$1 key=$2
if grep -qsF "$folder/config" "/proc/$(cat "$folder/pid" 2> /dev/null)/cmdline"; then exit; fi
[ -e "$key" ] || ssh-keygen -q -t ed25519 -N '' -C '' -f "$key"
mount --bind "$folder/passwd" /etc/passwd
mount -t tmpfs tmpfs /var/log # the host's record of logins is not for these
mkdir -p /run/sshd
exec {SSHD} -f "$folder/config" -E "$folder/log"
"""


def render_passwd(hashes: Mapping[str, str]) -> str:
    """Return the server's ``/etc/passwd``; ``hashes`` maps a node to its password's hash. Pure.

    The logins have root's user ID, because libvirt's socket is root's.
    """
    logins = (f"{HYPERVISOR_LOGIN}{node}:{hashed}:0:0::/:/bin/sh\n" for node, hashed in hashes.items())
    return "root:!:0:0::/:/bin/false\nsshd:!:65534:65534::/run/sshd:/bin/false\n" + "".join(logins)


async def start_fence_login(lab: LabPaths, address: str, nodes: Sequence[str], enter: Sequence[str]) -> None:
    """Start the server unless it runs; ``enter`` leads into the lab's network namespace and control group.

    Raises:
        HostError: the host has no SSH server, or the server does not start.
    """
    if not SSHD.exists():
        raise HostError(f"fence_virsh needs {SSHD} on this host", hint="install the package openssh-server")
    folder, key = lab.libvirt / "sshd", lab.folder / "hypervisor.key"
    folder.mkdir(exist_ok=True, mode=0o700)
    hashes = {node: await _hash(password(lab.machine(node).bmc_password)) for node in nodes}
    (folder / "passwd").write_text(render_passwd(hashes))  # in place, because a running server has it mounted
    command = shlex.join(["sh", str(SHELL), str(LibvirtPaths(lab.libvirt).socket), HYPERVISOR_LOGIN])
    write_atomically(folder / "config", CONFIG.format(address=address, folder=folder, key=key, command=command))
    start = ("unshare", "--mount", "sh", "-ec", START, "sshd", str(folder), str(key))
    await programs.run([*enter, *start], seconds=ANSWER_S)


async def _hash(secret: str) -> str:
    hashed = await programs.run(["openssl", "passwd", "-6", "-stdin"], seconds=ANSWER_S, stdin=secret.encode())
    return hashed.stdout.strip()
