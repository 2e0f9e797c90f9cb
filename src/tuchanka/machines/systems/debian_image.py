"""What is in the base images of machines. Pure: the recipe's hash names the image it makes."""

import re
import shlex
from collections.abc import Iterable
from dataclasses import replace

from tuchanka.machines.recipe import Recipe
from tuchanka.machines.systems.debian import DEBIAN
from tuchanka.services import registry
from tuchanka.topology.traits import DEFAULT
from tuchanka.topology.types import OWN_VERSION, Topology

STACKS = DEBIAN.packages.stacks
OTHER_STACKS = tuple(stack for name, stack in STACKS.items() if name != DEFAULT)
# Every unit that Debian enables and that must not start by itself: the cluster and the databases wait for a person,
# and the timers would only disturb what is measured.
NOT_ON_BOOT = (
    *STACKS[DEFAULT].not_on_boot,
    "postgresql.service",
    "zabbix-agent.service",
    "networking.service",
    "e2scrub_reap.service",
    "systemd-pstore.service",
    "cron.service",
    "apt-daily.timer",
    "apt-daily-upgrade.timer",
    "dpkg-db-backup.timer",
    "e2scrub_all.timer",
    "fstrim.timer",
    "logrotate.timer",
)
MIRROR = "http://deb.debian.org"
# What every machine has.
BASE = (
    *("systemd", "systemd-sysv", "dbus", "iproute2", "iputils-ping", "iputils-arping", "nftables"),
    *("procps", "locales", "less", "openssh-server", "sudo", "chrony"),
)
ON_BOOT = ("systemd-networkd.service", "chrony.service", "ssh.service")
# What a virtual machine's own kernel needs beside it, and the tools that let its disk fail.
KERNEL = ("linux-image-cloud-amd64", "busybox-static", "dmsetup")
# What only looks for hardware, logins or files that these machines never have; under emulation it is half of a boot.
NOT_IN_MACHINES = (
    *("getty@tty1.service", "serial-getty@ttyS0.service", "systemd-logind.service", "systemd-vconsole-setup.service"),
    *("systemd-hwdb-update.service", "systemd-journal-catalog-update.service", "systemd-update-done.service"),
    *("ldconfig.service", "systemd-firstboot.service", "systemd-binfmt.service", "proc-sys-fs-binfmt_misc.automount"),
    *("systemd-tpm2-setup.service", "systemd-tpm2-setup-early.service", "systemd-rfkill.service"),
    *("systemd-pcrextend.socket", "systemd-pcrlock.socket", "systemd-sysext.socket", "systemd-creds.socket"),
    *(
        "systemd-hibernate-clear.service",
        "systemd-network-generator.service",
        "systemd-udev-load-credentials.service",
    ),
    *("kmod-static-nodes.service", "modprobe@.service", "systemd-tmpfiles-setup-dev-early.service"),
    *("dev-hugepages.mount", "dev-mqueue.mount", "sys-fs-fuse-connections.mount", "systemd-random-seed.service"),
    *("sys-kernel-debug.mount", "sys-kernel-tracing.mount", "sys-kernel-config.mount"),
    *("systemd-ask-password-console.path", "systemd-ask-password-wall.path", "sshd-unix-local.socket"),
    *("systemd-machine-id-commit.service", "systemd-tmpfiles-clean.timer"),
)
# Manuals and translations. As an option of mmdebstrap it costs 7 s: every essential package is filtered alone then.
WITHOUT_TEXTS = (
    'for texts in doc man locale; do rm -rf "$1/usr/share/$texts"; echo "path-exclude=/usr/share/$texts/*"; done'
    ' > "$1/etc/dpkg/dpkg.cfg.d/without-texts"'
)
# The packages are fetched while the essential ones are installed, so without a look at dpkg's status, which is half
# written then. What that misses, such as those of another suite, mmdebstrap fetches after all.
FETCH_AHEAD = (
    'APT_CONFIG="$MMDEBSTRAP_APT_CONFIG" flock "$1/ahead" apt-get -qq --download-only'
    " -o Debug::NoLocking=1 -o Dir::State::status=/dev/null install {} &"
)
HAS_FETCHED = 'flock "$1/ahead" rm "$1/ahead"'
SUITE = "trixie"
OTHER_SUITES = {15: "bookworm", 18: "forky"}
"""Versions that another suite has, whose packages install beside the suite's own.

Those of an earlier suite replace nothing. Those of a later one bring its C library along, for every program.
"""
LATER = "forky"
LIFTED = ("glibc", "postgresql-18")
"""The source packages that are taken from the later suite although the image's own has them, too."""
OF_VERSION = ("postgresql-{}", "postgresql-client-{}", "postgresql-{}-cron", "postgresql-{}-pgaudit")
"""What every version is installed with."""
POSTGRESQL = tuple(sorted({*OTHER_SUITES, OWN_VERSION}))


def added_packages(topology: Topology) -> tuple[str, ...]:
    """Return what the nodes' image needs for a topology's services, fence agents and stacks.

    Every image has the default stack and the clients of all services.
    """
    wanted = (*DEBIAN.packages.for_services(registry.packages()), *DEBIAN.packages.for_fencing(topology))
    used = {STACKS[cluster.stack] for cluster in topology.clusters}
    of_stacks = (name for stack in OTHER_STACKS if stack in used for name in stack.image)
    return (*(re.split("[|>]", name)[0] for name in wanted), *of_stacks)


def recipe(postgresql: Iterable[int], services: Iterable[str] = ()) -> Recipe:
    """Return the recipe of the image of the nodes and the witness.

    It has these major versions of PostgreSQL beside the suite's own, and these packages of services.
    """
    versions = sorted({*postgresql, OWN_VERSION})
    services = tuple(services)
    suites = [OTHER_SUITES[version] for version in versions if version in OTHER_SUITES]
    added = [stack for stack in OTHER_STACKS if {*stack.image} <= {*services}]
    disabled = (*NOT_ON_BOOT, *(unit for stack in added for unit in stack.not_on_boot))
    return Recipe(
        suite=SUITE,
        packages=(
            *BASE,
            *STACKS[DEFAULT].image,
            *(name.format(version) for version in versions for name in OF_VERSION),
            *services,
            # It is essential in the earlier suite, where mmdebstrap takes it for installed already.
            *(["login"] if suites else []),
        ),
        before=(
            'mkdir -p "$1/etc/postgresql-common/createcluster.d"',
            'echo "create_main_cluster = false" > "$1/etc/postgresql-common/createcluster.d/tuchanka.conf"',
            *(command for suite in suites for command in from_suite(suite)),
        ),
        after=(
            f'chroot "$1" systemctl disable --quiet {" ".join(disabled)}',
            f'chroot "$1" systemctl enable --quiet {" ".join(ON_BOOT)}',
            # Debian's own corosync.conf would be taken for a configured cluster.
            'rm -f "$1"/etc/corosync/corosync.conf "$1"/etc/ssh/ssh_host_*',
            ': > "$1/etc/machine-id"',
            'mkdir -p "$1/var/log/journal"',
        ),
    )


def from_suite(suite: str) -> tuple[str, ...]:
    """Return the commands that let apt take from another suite what the image's own doesn't have, and little else.

    Source: apt_preferences(5): with a priority of 100 a package is taken where no other suite has it.
    """
    if suite == LATER:
        # Its index is valid for a week only, and mirrors are often behind.
        sources = f"deb [check-valid-until=no] {MIRROR}/debian {suite} main\\n"
        lifted = " ".join(f"src:{name}" for name in LIFTED)
        pins = _pin("*", suite, 100) + _pin(lifted, suite, 990)
    else:
        sources = f"deb {MIRROR}/debian {suite} main\\ndeb {MIRROR}/debian-security {suite}-security main\\n"
        pins = _pin("*", suite, 100) + _pin("*", f"{suite}-security", 100)
    return (
        f'printf "{sources}" > "$1/etc/apt/sources.list.d/{suite}.list"',
        f'printf "{pins}" > "$1/etc/apt/preferences.d/{suite}"',
        'APT_CONFIG="$MMDEBSTRAP_APT_CONFIG" apt-get update',
    )


def _pin(packages: str, suite: str, priority: int) -> str:
    return f"Package: {packages}\\nPin: release n={suite}\\nPin-Priority: {priority}\\n\\n"


def service_recipe(services: Iterable[str], data: str) -> Recipe:
    """Return the recipe of the image of the machines beside the clusters, with these packages of services.

    ``data`` is where the machines have their data disk; to services it is a folder in ``/srv/node``.
    """
    return Recipe(
        suite=SUITE,
        packages=(*BASE, *dict.fromkeys(DEBIAN.packages.for_services([*services]))),
        before=(),
        after=(
            # Nothing but what a service asks for starts by itself; the packages would start all they have.
            'rm -rf "$1"/etc/systemd/system/multi-user.target.wants "$1"/etc/systemd/system/timers.target.wants',
            f'chroot "$1" systemctl enable --quiet {" ".join(ON_BOOT)}',
            f'mkdir -p "$1{data}" "$1/srv" && ln -s {data} "$1/srv/node"',
            'rm -f "$1"/etc/ssh/ssh_host_*',
            ': > "$1/etc/machine-id"',
            'mkdir -p "$1/var/log/journal"',
        ),
    )


def with_kernel(recipe: Recipe) -> Recipe:
    """Return the recipe of the same image for virtual machines."""
    mask = f'chroot "$1" systemctl mask --quiet {" ".join(NOT_IN_MACHINES)}'
    return replace(recipe, packages=(*recipe.packages, *KERNEL), after=(*recipe.after, mask))


def mmdebstrap_command(recipe: Recipe, target: str) -> list[str]:
    """Return the command that builds the image in the folder ``target``."""
    patterns = shlex.join(f"?exact-name({name})" for name in recipe.packages)
    return [
        "mmdebstrap",
        "--variant=important",
        f"--include={','.join(recipe.packages)}",
        '--aptopt=Acquire::Languages "none"',
        f"--extract-hook={FETCH_AHEAD.format(patterns)}",
        f"--essential-hook={HAS_FETCHED}",
        f"--essential-hook={WITHOUT_TEXTS}",
        *(f"--essential-hook={command}" for command in recipe.before),
        *(f"--customize-hook={command}" for command in recipe.after),
        recipe.suite,
        target,
    ]
