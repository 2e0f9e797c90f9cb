"""Installs and upgrades packages with apt.

Servers have their own apt. A lab's nodes have no way to a mirror, so this host fetches the packages with the node's
own state of apt: what the node has installed, its sources, pins and keys are copied into a folder here, apt works on
that folder, and lists and packages go to the places where the node's own apt looks for them. What installs them there
is the command that an administrator would use.
"""

import io
import re
import shutil
import tarfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from tuchanka.base.errors import HostError
from tuchanka.base.files import write_atomically
from tuchanka.base.quoting import with_variables
from tuchanka.machines import programs
from tuchanka.machines.base import Node
from tuchanka.machines.systems.lacking import FETCH_S, FLUSH, INSTALL_S, ask_lacking, read_script
from tuchanka.machines.systems.system import Change
from tuchanka.machines.unattended import run_to_its_end

STATE = ("etc/apt", "var/lib/dpkg/status", "var/lib/apt/extended_states")
GIVEN = ("var/lib/apt/lists", "var/cache/apt/archives")
CARRIED = "/run/tuchanka-apt.tar"
UPGRADE = ("apt-get", "--yes", "--with-new-pkgs", "upgrade")
CONFIG = """\
Dir "{root}";
Dir::State::status "{root}/var/lib/dpkg/status";
APT::Architecture "{architecture}";
APT::Architectures {{ "{architecture}"; }};
APT::Sandbox::User "root";
Acquire::Languages "none";
Acquire::GzipIndexes "true";
Acquire::Retries "3";
"""
CHANGE = re.compile(r"^Inst (\S+) (?:\[([^\]]*)\] )?\((\S+)", re.MULTILINE)

PREPARE_APT = read_script("apt_prepare.sh")
OF_STACKS = "corosync*|pacemaker*|sbd*|pcsd*|postgresql*|patroni*|vip-manager*"
INSTALL = with_variables(PREPARE_APT, patterns=OF_STACKS) + "$apt --with-new-pkgs upgrade\napt-get clean\n"
UPGRADE_ONLY = with_variables(PREPARE_APT, patterns=OF_STACKS) + '$apt --quiet=2 --only-upgrade install "$@"\n'
UNWANTED_DAEMONS = "pgbouncer prometheus-postgres-exporter prometheus-pgbouncer-exporter"
# Arguments: packages. PostgreSQL's own would make an instance on the port 5432, and those of PgBouncer and the
# exporters start a daemon on a port that is no part of any inventory.
ADD = f"""\
case " $* " in *" postgresql-"*)
    mkdir -p /etc/postgresql-common/createcluster.d
    echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.d/tuchanka.conf ;;
esac
absent=$(for program in {UNWANTED_DAEMONS}; do command -v $program > /dev/null || echo $program; done)
{with_variables(PREPARE_APT, patterns=f"{OF_STACKS}|etcd*|pgbackrest*|pgbouncer*|prometheus-p*-exporter*")}\
$apt --quiet=2 --no-install-recommends --no-upgrade install "$@"
for program in $absent; do
    ! command -v "$program" > /dev/null || systemctl disable --quiet "$program.service"
done
"""


class AptState:
    """The state of a node's apt in a folder of this host."""

    def __init__(self, folder: Path) -> None:
        self.root = folder

    async def find_changes(self, node: Node) -> tuple[Change, ...]:
        """Return what a node's packages can be upgraded to; nothing is changed there.

        Raises:
            HostError: apt can't ask a mirror.
        """
        await self._refresh(node)
        return parse_changes(await self._apt(*UPGRADE, "--simulate"))

    async def fetch(self, node: Node) -> None:
        """Fetch the packages that ``find_changes`` has named, and put them where the node's apt looks for them."""
        await self._apt(*UPGRADE, "--download-only")
        await self._hand_over(node)

    async def fetch_new(self, node: Node, packages: Sequence[str]) -> None:
        """Fetch packages that the node lacks, with their dependencies, and put them where its apt looks for them."""
        await self._refresh(node)
        await self._apt("apt-get", "--yes", "--no-install-recommends", "--download-only", "install", *packages)
        await self._hand_over(node)

    async def _hand_over(self, node: Node) -> None:
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w") as archive:
            for path in GIVEN:
                archive.add(self.root / path, path, filter=_plain)
        await node.run(["tar", "--extract", "--directory=/"], stdin=packed.getvalue(), timeout=FETCH_S)

    def clean_up(self) -> None:
        """Remove the folder."""
        shutil.rmtree(self.root)

    async def _refresh(self, node: Node) -> None:
        """Copy the node's state of apt into the folder, and fetch the lists of its sources."""
        as_files = ("--dereference", "--hard-dereference", "--ignore-failed-read")
        await node.run(["tar", "--create", f"--file={CARRIED}", "--directory=/", *as_files, *STATE])
        packed = await node.get(CARRIED)
        await node.run(["rm", CARRIED])
        for path in STATE:
            shutil.rmtree(self.root / path, ignore_errors=True)
        for path in ("var/lib/apt/lists/partial", "var/cache/apt/archives/partial"):
            (self.root / path).mkdir(parents=True, exist_ok=True)
        with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
            archive.extractall(self.root, filter="data")
        architecture = (await node.run(["dpkg", "--print-architecture"])).stdout.strip()
        write_atomically(self.root / "apt.conf", CONFIG.format(root=self.root, architecture=architecture))
        await self._apt("apt-get", "update", "--error-on=any")

    async def _apt(self, *words: str) -> str:
        hint = (
            f"check that this host can reach a Debian mirror, and that 'apt-get check' succeeds on {self.root.name}"
        )
        config = {"APT_CONFIG": f"{self.root}/apt.conf"}
        done = await programs.run(
            [*programs.WITH_PARENT, *words], seconds=FETCH_S, env=config, check=False, hint=hint
        )
        if done.status:
            # apt's last line says that something has failed, its first error what.
            lines = (done.stderr or done.stdout).strip().splitlines() or [f"status {done.status}"]
            said = next((line for line in lines if line.startswith("E: ")), lines[-1])
            raise HostError(f"can't fetch packages: {said}", hint=hint)
        return done.stdout


def _plain(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Keep files and folders alone, as root's."""
    member.uid = member.gid = 0
    member.uname = member.gname = "root"
    return member if (member.isfile() or member.isdir()) and not member.name.endswith("/lock") else None


def parse_changes(text: str) -> tuple[Change, ...]:
    """Read what ``apt-get --simulate`` would install. Pure."""
    return tuple(Change(package, old, new) for package, old, new in CHANGE.findall(text))


async def carry_packages(node: Node, packages: Sequence[str], folder: Path) -> None:
    """Fetch packages in a folder of this host, so that a lab's machine can install them."""
    state = AptState(folder)
    await state.fetch_new(node, packages)
    state.clean_up()


@dataclass(frozen=True, slots=True)
class Apt:
    """The ``Installer`` of Debian and Ubuntu."""

    sources: Mapping[str, str]
    name: str = "apt"

    async def upgrade(self, node: Node) -> None:
        """Install what was given to the node; its own configuration stays, and Pacemaker's services are left alone.

        Raises:
            CommandFailed, DeadlineExceeded: apt failed; running it again goes on.
        """
        await run_to_its_end(node, "apt-get upgrade", INSTALL + FLUSH, (), INSTALL_S)

    async def upgrade_only(self, server: Node, packages: Sequence[str]) -> None:
        """Upgrade only these packages, by the server's own apt."""
        await run_to_its_end(server, "apt-get install", UPGRADE_ONLY + FLUSH, packages, INSTALL_S)

    async def find_missing(self, server: Node, wanted: Sequence[str]) -> tuple[str, ...]:
        """Return the packages that a server has to install."""
        return await ask_lacking(server, read_script("apt_versions.sh"), wanted, self.sources)

    async def install(self, server: Node, packages: Sequence[str]) -> None:
        """Install them by the server's own apt, and start none of their daemons."""
        if packages:
            await run_to_its_end(server, "apt-get install", ADD + FLUSH, packages, INSTALL_S)

    async def read_versions(self, machine: Node, packages: Sequence[str]) -> dict[str, str]:
        """Return package → version of those that are installed."""
        command = ["dpkg-query", "--show", "--showformat=${Package} ${Version}\n", *packages]
        done = await machine.run(command, check=False)
        return dict(line.split(maxsplit=1) for line in done.stdout.splitlines() if " " in line.strip())

    async def find_changes(self, node: Node) -> tuple[Change, ...]:
        """Return what its packages can be upgraded to; only apt's lists change."""
        await node.run(["apt-get", "update", "--error-on=any"], timeout=FETCH_S)
        return parse_changes((await node.run([*UPGRADE, "--simulate"], timeout=FETCH_S)).stdout)

    async def fetch(self, node: Node) -> None:
        """Have the server download the packages."""
        await node.run([*UPGRADE, "--download-only"], timeout=FETCH_S)

    def clean_up(self) -> None:
        """Do nothing: this host has kept no files."""
