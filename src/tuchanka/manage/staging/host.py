"""Locks, inspects and prepares the server of a staging copy, and starts and deletes the copy's generations."""

import json
import secrets
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from tuchanka.base.errors import DeadlineExceeded, DeploymentBusy, DeploymentError
from tuchanka.base.files import File
from tuchanka.base.quoting import with_variables
from tuchanka.base.sections import read_sections, side_by_side
from tuchanka.base.waiting import UNLIMITED_S, wait_until
from tuchanka.cluster.deployment.hold import LET_GO_S
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.record import RECORD
from tuchanka.cluster.deployment.shared_state import STATE, STATE_SCRIPT
from tuchanka.machines.base import Node
from tuchanka.machines.servers import Server
from tuchanka.machines.systems import system_of
from tuchanka.machines.unattended import run_to_its_end
from tuchanka.manage.install.supplies import SUPPLY_S, supply_outside_server
from tuchanka.manage.staging.layout import GENERATIONS, StagingCopy, render_unit
from tuchanka.node.postgres import pg_ctl, storage
from tuchanka.node.postgres.long_work import SERVER_STILL_S, Meter, run_long, wait_for_servers
from tuchanka.node.postgres.work_unit import stop_work
from tuchanka.postgres.single_server import read_as_postgres
from tuchanka.services.archive.service import SERVER

SWITCH = Path(__file__).with_name("switch.sh").read_text(encoding="utf-8")
PLATFORM = 'echo "$(uname -m) with $(getconf GNU_LIBC_VERSION)"'
# Arguments: the directory, its marker, the marker's text, the host's name, and the user's script.
CLAIM = """\
cd "$0"
[ -L "$1" ] || ln -s "$2" "$1"
sync .
umask 077
[ -e "$4" ] || echo "-- Each refresh runs this file. Example: alter role app password 'for-staging';" > "$4"
[ -s server.crt ] || openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj "/CN=$3" \\
    -keyout server.key -out server.crt
sync server.key server.crt .
"""
# Arguments: the directory, and its generations. Prints the free bytes, and the bytes of each generation.
SPACE = """\
path=$0; until [ -e "$path" ]; do path=$(dirname "$path"); done
df -B1 --output=avail "$path" | tail -n 1
for generation; do du -scB1 "$0/$generation" 2> /dev/null | tail -n 1 | cut -f 1; done
"""
# Arguments: the unit, and its file.
REMOVE_UNIT = (
    '[ ! -e "$1" ] || systemctl disable --quiet --now "$0"; rm -f "$1"; sync "${1%/*}"; systemctl daemon-reload'
)


async def lock_copy(host: Server, copy: StagingCopy) -> None:
    """Exclude other commands from the copy for as long as this login lasts, or raise ``DeploymentBusy``."""
    await host.log_in()

    async def is_ours() -> bool:
        return not (await host.run(["sh", "-ec", STATE_SCRIPT, "lock", copy.name, host.login, "staging"])).stdout

    try:
        await wait_until(is_ours, deadline_s=LET_GO_S, interval_s=0.5, what="the lock")
    except DeadlineExceeded as error:
        what = f"another command is working on {copy.name}"
        raise DeploymentBusy(what, where=copy.host, hint="wait for that command to finish") from error
    earlier = run_to_its_end(host, "restart", "", [], UNLIMITED_S)  # it waits for the switch of a killed refresh
    await Meter(host, servers=_list_data(copy)).watch(earlier, what="an earlier restart", still_s=SERVER_STILL_S)


async def read_facts(host: Node, copy: StagingCopy) -> dict[str, str]:
    """Return name → output of the commands that show whether a host can take a staging copy; "" if there is none."""
    sections = {
        "deployed": f"ls {RECORD} {STATE}",
        "entries": f"ls -A -I lost+found {copy.directory}",
        "marker": f"readlink {copy.marker}",
        "unit": f"cat {copy.unit_file}",
        "platform": PLATFORM,
        "listeners": f"ss -Hltnp 'sport = :{copy.port}' | "
        f'grep -vF "pid=$(systemctl show --value -p MainPID {copy.name}),"',
    }
    shown = await host.run(["sh"], stdin=side_by_side(sections).encode())
    return dict.fromkeys(sections, "") | read_sections(shown.stdout)


async def check_host(node: Node, copy: StagingCopy, facts: Mapping[str, str]) -> None:
    """Raise ``DeploymentError`` if the port is taken, or the host could misread the data of production's ``node``."""
    if facts["listeners"]:
        raise DeploymentError(
            f"the port {copy.port} is taken", where=copy.host, hint="pass --port", code="port-taken"
        )
    platform = (await node.run(["sh", "-c", PLATFORM])).stdout.strip()
    if facts["platform"] != platform:
        what = f"is {facts['platform']}, but {node.name} is {platform}, so data or indexes could be misread"
        raise DeploymentError(what, where=copy.host, hint="install the nodes' system release", code="obstacle")


async def measure_space(host: Node, copy: StagingCopy, serving: str) -> tuple[int, int]:
    """Return the bytes available for a new staging copy, and the size of the ``serving`` subdirectory, if any.

    The unused one of the two alternating subdirectories counts as available.
    """
    shown = await run_long(
        host, ["sh", "-c", SPACE, copy.directory, *GENERATIONS], what="the check of the disk space"
    )
    free, *sizes = map(int, shown.stdout.split())
    used = sizes[GENERATIONS.index(serving)] if serving else 0
    return free + sum(sizes) - used, used


async def prepare_host(deployment: Deployment, host: Node, copy: StagingCopy) -> None:
    """Install a staging copy's packages and extensions on its host, and create and mark its directory."""
    system = system_of(deployment.topology)
    known, instance = system.packages, replace(copy.instance, postgresql=copy.version or copy.instance.postgresql)
    names = (known.server, *known.node_tools, *known.everywhere, *known.prerequisites.values())
    names += (known.certificate_authorities, "openssl", "pgbackrest")
    wanted = [*dict.fromkeys(name.format(instance.postgresql) for name in names)]
    if missing := await system.installer.find_missing(host, wanted):
        await system.installer.install(host, missing)
    if "pgbackrest" in missing:  # the package's server fails every second without a configuration
        await host.run(["systemctl", "disable", "--quiet", "--now", SERVER])
    await host.run(["sh", "-ec", system.commands.adapt, "adapt"], timeout=SUPPLY_S)
    await supply_outside_server(deployment, instance, host)
    await storage.run_as_root(host, "give", (copy.directory,))
    name = copy.host.rpartition("@")[2][:64]
    await host.run(["sh", "-ec", CLAIM, copy.directory, copy.marker, copy.source, name, copy.script], user="postgres")


async def write_private(host: Node, texts: Mapping[str, str]) -> None:
    """Write path → text on the host, as files that only postgres can read."""
    await host.put({path: File(text, mode=0o600, owner="postgres", group="postgres") for path, text in texts.items()})


async def _read_strings(host: Server, path: str, kind: type[list[str] | dict[str, str]]) -> Any:
    """Return the JSON list or object of strings in a file, which is empty if there is no file; nothing is logged.

    Raises:
        DeploymentError: the file has anything else.
    """
    if (await host.run(["test", "-e", path], check=False)).status:
        return kind()
    try:
        content = json.loads(await read_as_postgres(host, path))
    except ValueError:
        content = None
    strings = content.values() if isinstance(content, dict) else content
    if not (content and isinstance(content, kind) and all(isinstance(text, str) and text for text in strings)):
        raise DeploymentError(f"{path} is damaged", where=host.name, hint="correct or delete that file")
    return content


async def read_databases(host: Server, copy: StagingCopy) -> tuple[str, ...]:
    """Return the databases to which an earlier refresh has limited the copy; there is none if it has all."""
    return tuple(await _read_strings(host, copy.databases_file, list))


async def store_choices(host: Node, copy: StagingCopy, script: str | None) -> None:
    """Store the copy's chosen databases and the text of a new ``script``, for this refresh and all later ones."""
    texts = {copy.databases_file: f"{json.dumps(copy.databases)}\n"} if copy.databases else {}
    await write_private(host, texts | ({copy.script: script} if script else {}))


async def ensure_passwords(host: Server, copy: StagingCopy) -> dict[str, str]:
    """Return declared role → its password in the copy, which is generated once and stored only on the host."""
    stored = await _read_strings(host, copy.passwords_file, dict)
    passwords = {role.name: stored.get(role.name) or secrets.token_hex(24) for role in copy.instance.roles}
    if not passwords.keys() <= stored.keys():
        await write_private(host, {copy.passwords_file: f"{json.dumps(stored | passwords, indent=2)}\n"})
    return passwords


async def switch_to(host: Node, copy: StagingCopy, generation: str) -> None:
    """Restart a staging copy's unit on the data of ``generation``, one of its two alternating directories.

    The host completes this even if the caller is killed.
    """
    await host.put({f"{copy.unit_file}.new": File(render_unit(copy, copy.locate(generation)))})
    work = run_to_its_end(
        host, "restart", with_variables(SWITCH, unit=copy.name, file=copy.unit_file), [], UNLIMITED_S
    )
    await Meter(host, servers=_list_data(copy)).watch(work, what=f"the start of {copy.name}", still_s=SERVER_STILL_S)


async def remove_unit(host: Node, copy: StagingCopy) -> None:
    """Stop and disable a staging copy's systemd unit, and delete the unit's file; the data stays."""
    argv = ["sh", "-ec", REMOVE_UNIT, copy.name, copy.unit_file]
    await wait_for_servers(host, argv, _list_data(copy), what=f"the stop of {copy.name}")


async def delete_generation(host: Node, copy: StagingCopy, generation: str) -> None:
    """Delete one of a staging copy's two alternating directories, which must not be serving.

    First stops whatever an interrupted refresh has left running in it.
    """
    await stop_work(host, copy.locate(generation))
    await pg_ctl.stop(host, copy.locate(generation), check=False)
    await storage.remove(host, f"{copy.directory}/{generation}")


def _list_data(copy: StagingCopy) -> list[str]:
    return [copy.locate(generation).data for generation in GENERATIONS]
