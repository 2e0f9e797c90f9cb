"""Debian 12 and 13, and Ubuntu 24.04 and 26.04. Where their packages' names differ, either name is accepted."""

from tuchanka.base.files import File
from tuchanka.machines.systems.apt import Apt
from tuchanka.machines.systems.lacking import read_script
from tuchanka.machines.systems.system import OF_CLUSTERS, Commands, Packages, StackPackages, System
from tuchanka.services.extensions import AUDIT, CRON

PACEMAKER = StackPackages(
    node=(
        *("pacemaker", "pacemaker-cli-utils", "pcs", "sbd", "corosync", "corosync-qdevice"),
        *("resource-agents|resource-agents-base", "nftables", "iputils-arping"),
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
# Each call of dpkg reads its whole database, so there is no call for each path.
FIND_MODIFIED = """\
conffiles=$(dpkg-query --show --showformat='${Conffiles}\\n')
packaged=$(LC_ALL=C dpkg --search "$@" 2> /dev/null | sed 's|^[^/]*||')
for path; do
    [ -e "$path" ] || continue
    printf '%s\\n' "$packaged" | grep -qxF "$path" || { echo "$path"; continue; }
    packed=$(printf '%s\\n' "$conffiles" | awk -v it="$path" '$1 == it { print $2 "  " it }')
    [ -z "$packed" ] || [ "$packed" = "$(md5sum "$path")" ] || echo "$path"
done
"""
# Debian marks a new kernel only where unattended-upgrades is installed. A container has no kernel of its own.
NEEDS_REBOOT = """\
[ ! -e /run/reboot-required ] || exit 0
newest=$(ls /boot/vmlinuz-* 2> /dev/null | sort -V | tail -n 1)
[ -n "$newest" ] && [ "$newest" != "/boot/vmlinuz-$(uname -r)" ] && ! systemd-detect-virt --quiet --container
"""
# PostgreSQL's own repository marks no update, and most minor releases have a security fix.
SECURITY_UPDATES = r"""found=$(apt list --upgradable)
echo "$found" | awk -F '[/ ]' '/upgradable/ { split($3, new, "-"); split($NF, old, "-")
    if ($2 ~ /security/ || ($1 ~ /^postgresql-[0-9]+$/ && new[1] "" != old[1] "")) print $1 }'
"""
SOURCES = {
    "postg|pg|patroni|vip-manager": "add the repository apt.postgresql.org",
    "python3$|pcs|pacemaker$|haproxy": "run 'apt-get update'; only a newer release of the system has a newer version",
    "": "run 'apt-get update' on that server, and on Ubuntu 'add-apt-repository universe'",
}
NEEDRESTART = """\
# needrestart must not restart the cluster's daemons, nor systemd-networkd, which would remove the VIPs.
# "tuchanka update --reboot" restarts them node by node.
$nrconf{override_rc}{qr(^$_)} = 0 for qw(
    corosync pacemaker sbd postgres-instance@ postgres-watch pair- role-check@ slot-guard archive-(keeper|check)-
    patroni etcd vip-manager proxy-(haproxy|pgbouncer|watch|pause)@ tuchanka- run-[pru] systemd-networkd
);
1;
"""
UNATTENDED = (
    '// These packages restart the cluster\'s daemons. "tuchanka update" upgrades them node by node.\n'
    + "".join(f'Unattended-Upgrade::Package-Blacklist:: "{name}";\n' for name in OF_CLUSTERS)
)


def _fence_agent_package(agent: str) -> str:
    """Debian 12 has one package for all agents, and Ubuntu has two."""
    of_ubuntu = (
        "base" if agent in {"fence_ipmilan", "fence_mpath", "fence_sbd", "fence_scsi", "fence_virsh"} else "extra"
    )
    return f"{agent.replace('fence_', 'fence-agents-').replace('_', '-')}|fence-agents-{of_ubuntu}|fence-agents"


DEBIAN = System(
    identifiers=frozenset({"debian", "ubuntu"}),
    releases={"debian 12": "tested", "debian 13": "tested", "ubuntu 24.04": "simulated", "ubuntu 26.04": "simulated"},
    own_postgresql={"debian 12": 15, "debian 13": 17, "ubuntu 24.04": 16, "ubuntu 26.04": 18},
    packages=Packages(
        stacks={"pacemaker": PACEMAKER, "patroni": PATRONI},
        server="postgresql-{}",
        extensions=lambda version: {CRON: f"postgresql-{version}-cron", AUDIT: f"postgresql-{version}-pgaudit"},
        programs={"etcd-server": "etcd", "vip-manager2": "vip-manager"},
        node_tools=("python3", "perl", "procps", "iproute2"),
        services={
            "Kerberos and LDAP clients": ("krb5-user", "ldap-utils"),
            "Zabbix agent": ("zabbix-agent",),
            "sysctl": ("procps",),
            "psql": ("postgresql-client",),
            "Python": ("python3",),
            "postgres exporter": ("prometheus-postgres-exporter",),
            "pgbouncer exporter": ("prometheus-pgbouncer-exporter",),
        },
        certificate_authorities="ca-certificates",
        locales="locales",
        ipmi=(_fence_agent_package("fence_ipmilan"), "ipmitool"),
        fence_agent=_fence_agent_package,
    ),
    commands=Commands(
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
        find_dependents=read_script("debian_dependents.sh"),
        add_service=read_script("debian_service.sh"),
        find_security_updates=SECURITY_UPDATES,
        package_state="/var/lib/dpkg/status /var/lib/apt/lists",
        needs_reboot=NEEDS_REBOOT,
        install_by_hand="apt-get install",
        make_locale="dpkg-reconfigure locales",
    ),
    installer=Apt(SOURCES),
    server_unit="postgresql@{version}-{name}.service",
    unmanaged_server="register it with 'pg_createcluster --datadir', and start it with the unit postgresql@",
    files={
        "/etc/needrestart/conf.d/tuchanka.conf": File(NEEDRESTART),
        "/etc/apt/apt.conf.d/90tuchanka": File(UNATTENDED),
    },
)
