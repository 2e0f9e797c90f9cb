"""Debian 12 and 13."""

from pathlib import Path

from tuchanka.base.system_paths import DEBIAN_PATHS
from tuchanka.machines.systems.apt import Apt
from tuchanka.machines.systems.system import Commands, Packages, StackPackages, System
from tuchanka.services.extensions import AUDIT, CRON

PACEMAKER = StackPackages(
    node=(
        *("pacemaker", "pacemaker-cli-utils", "pcs", "sbd", "corosync", "corosync-qdevice"),
        *("resource-agents", "resource-agents-paf", "nftables", "iputils-arping"),
    ),
    witness=("corosync-qnetd",),
    image=(
        *("pacemaker", "pacemaker-cli-utils", "pcs", "sbd", "fence-agents-common"),
        *("corosync", "corosync-qdevice", "corosync-qnetd"),
        *("resource-agents", "resource-agents-paf"),
    ),
    measured=("pacemaker", "corosync", "corosync-qdevice", "sbd", "resource-agents-paf", "resource-agents", "pcs"),
    not_on_boot=(
        *("corosync.service", "corosync-qdevice.service", "corosync-qnetd.service", "pacemaker.service"),
        *("pcsd.service", "pcsd-ruby.service", "sbd.service", "sbd_remote.service", "logd.service"),
    ),
)
PATRONI = StackPackages(
    # Where pyOpenSSL is installed, python-etcd uses it for TLS, and then needs idna without depending on it.
    node=("patroni", "python3-etcd", "etcd-server", "etcd-client", "vip-manager2", "python3-idna"),
    witness=("etcd-server", "etcd-client"),
    image=("patroni", "python3-etcd", "etcd-server", "etcd-client", "vip-manager2"),
    measured=("patroni", "etcd-server", "vip-manager2"),
    not_on_boot=("patroni.service", "etcd.service", "vip-manager.service"),
)
FIND_VERSION = """LC_ALL=C apt-cache policy "$1" |
awk '/Installed:|Candidate:/ && $2 != "(none)" { sub(/-.*/, "", $2); print $2; exit }'"""
FIND_UNINSTALLED = """\
for name; do
    dpkg-query --show --showformat='${db:Status-Status}\\n' "$name" | grep -qx installed || echo "$name"
done
"""
FIND_MODIFIED = """\
for path; do
    [ -e "$path" ] || continue
    packed=$(dpkg-query --show --showformat='${Conffiles}\\n' | awk -v it="$path" '$1 == it { print $2 "  " it }')
    dpkg --search "$path" > /dev/null 2>&1 && [ "${packed:-$(md5sum "$path")}" = "$(md5sum "$path")" ] || echo "$path"
done
"""


def _fence_agent_package(agent: str) -> str:
    """Debian 12 has one package for all agents."""
    return f"{agent.replace('fence_', 'fence-agents-').replace('_', '-')}|fence-agents"


DEBIAN = System(
    releases="Debian 12 or 13",
    paths=DEBIAN_PATHS,
    packages=Packages(
        stacks={"pacemaker": PACEMAKER, "patroni": PATRONI},
        server="postgresql-{}",
        extensions={CRON: "postgresql-{}-cron", AUDIT: "postgresql-{}-pgaudit"},
        node_tools=("python3", "perl", "procps", "iproute2"),
        services={
            "pgbackrest": ("pgbackrest",),
            "Kerberos and LDAP clients": ("krb5-user", "ldap-utils"),
            "Zabbix agent": ("zabbix-agent",),
        },
        certificate_authorities="ca-certificates",
        locales="locales",
        ipmi=(_fence_agent_package("fence_ipmilan"), "ipmitool"),
        fence_agent=_fence_agent_package,
    ),
    commands=Commands(
        detect="command -v apt-get",
        find_unpackaged='for path; do dpkg --search "$path" > /dev/null 2>&1 || echo "$path"; done',
        find_uninstalled=FIND_UNINSTALLED,
        find_modified=FIND_MODIFIED,
        find_version=FIND_VERSION,
        # A control file may be a link that update-alternatives has made.
        find_package='dpkg --search "$path" "$(readlink -f "$path")" "${path#/usr}" | '
        "sed -n 's/^\\([a-z0-9.+-]*\\)[:,].*/\\1/p' | head -n 1",
        find_icu='{ dpkg-query --show --showformat=\'${Depends}\' "$1"; apt-cache depends "$1"; } | '
        "grep -o 'libicu[0-9]*' | head -n 1 | tr -cd 0-9",
        list_files="dpkg --listfiles",
        find_dependents=Path(__file__).with_name("debian_dependents.sh").read_text(encoding="utf-8"),
        find_port_claims=Path(__file__).with_name("debian_port_claims.sh").read_text(encoding="utf-8"),
        install_by_hand="apt-get install",
        make_locale="dpkg-reconfigure locales",
    ),
    installer=Apt(),
)
