"""RHEL, Rocky Linux and AlmaLinux 9 and 10, with PGDG's packages. Sources: the specs of pgdg-rpms and OpenELA."""

from tuchanka.base.files import File
from tuchanka.base.quoting import with_variables
from tuchanka.base.system_paths import FAMILY_PATHS, PATHS
from tuchanka.machines.systems.dnf import VERSIONS, Dnf
from tuchanka.machines.systems.lacking import read_script
from tuchanka.machines.systems.system import OF_CLUSTERS, UNITS, Commands, Packages, StackPackages, System
from tuchanka.services.extensions import AUDIT, CRON

PYTHON = "python3.12"
PERL_MODULES = (
    *("lib", "constant", "Cwd", "Data::Dumper", "English", "Fcntl", "FindBin", "POSIX", "Sys::Syslog", "Time::HiRes"),
    *("File::Basename", "File::Copy", "File::Path", "File::Spec", "File::Temp", "IO::Socket", "Text::ParseWords"),
)
PACEMAKER = StackPackages(
    node=(
        *("pacemaker", "pacemaker-cli", "pcs", "sbd", "corosync", "corosync-qdevice", "libknet1-plugins-all"),
        *("nss-tools", "resource-agents", "nftables", "iputils"),
    ),
    witness=("corosync-qnetd", "nss-tools"),
    measured=("pacemaker", "corosync", "corosync-qdevice", "sbd", "resource-agents-paf", "resource-agents", "pcs"),
    not_on_boot=("corosync.service", "corosync-qdevice.service", "pacemaker.service", "sbd.service"),
)
PATRONI = StackPackages(
    node=("patroni", "patroni-etcd", "etcd", "vip-manager"),
    witness=("etcd",),
    measured=("patroni", "etcd", "vip-manager"),
    not_on_boot=("patroni.service", "etcd.service", "vip-manager.service"),
)
ENABLE = "run 'dnf config-manager --set-enabled"
UPGRADES = "dnf --cacheonly --quiet repoquery --upgrades --queryformat '%{name}'"
SOURCES = {
    "resource-agents-paf": "remove helpers.stock, or install PAF 2.3.0 from its source into /usr/lib/ocf",
    "pacemaker|pcs|sbd|corosync|libknet|resource-agents|fence-agents": (
        f"{ENABLE} highavailability', or on RHEL 'subscription-manager repos --enable "
        "rhel-$(rpm -E %rhel)-for-$(arch)-highavailability-rpms'"
    ),
    "etcd|vip-manager|haproxy": f"{ENABLE} pgdg-rhel$(rpm -E %rhel)-extras'",
    "postg|pg|patroni": (
        "run 'dnf install https://download.postgresql.org/pub/repos/yum/reporpms/"
        "EL-$(rpm -E %rhel)-$(arch)/pgdg-redhat-repo-latest.noarch.rpm'"
    ),
    "": "check the name, and that 'dnf repolist' shows BaseOS and AppStream",
}
FIND_MODIFIED = """\
for path; do
    [ -e "$path" ] || continue
    rpm --query --file --queryformat='[%{FILEDIGESTS}  %{FILENAMES}\\n]' "$path" | grep -qxF "$(sha256sum "$path")" ||
        echo "$path"
done
"""
FIND_VERSION = 'installed_version "$1" || { read_offers "$1"; offered_version "$1" | cut -d - -f 1; }'
FIND_ICU = (
    '{ rpm --query --requires "$1" || dnf --quiet --assumeyes repoquery --requires "$1"; } | '
    "sed -n 's/^libicuuc\\.so\\.\\([0-9]*\\).*/\\1/p' | head -n 1"
)
FIND_SERVER_UNIT = """\
unit=$(sed -n 's|^0::/system.slice/\\(.*/\\)*||p' "/proc/$(head -n 1 "$1/postmaster.pid")/cgroup")
case $(systemctl show --value --property=ExecStart "$unit") in *path=/usr/pgsql-*) echo "${unit%.service}" ;; esac
"""
EXCLUDE = "/usr/lib/tuchanka/exclude-packages"
ETCD = f"""\
[Service]
Environment=ETCD_DATA_DIR={PATHS.etcd_data}
EnvironmentFile=
EnvironmentFile={PATHS.etcd_config}
"""
WATCH = f"[Service]\nEnvironment=WATCH_PACEMAKER={FAMILY_PATHS['redhat'].pacemaker_daemons}\n"


def _list_extension_packages(version: int) -> dict[str, str]:
    """Before PostgreSQL 16, pgaudit's package also has pgaudit's own version in its name."""
    return {CRON: f"pg_cron_{version}", AUDIT: f"pgaudit{version + 2 if version < 16 else ''}_{version}"}


def _fence_agent_package(agent: str) -> str:
    return f"{agent.replace('fence_', 'fence-agents-').replace('_', '-')}|fence-agents-all|/usr/sbin/{agent}"


RED_HAT = System(
    identifiers=frozenset({"rhel", "fedora"}),
    releases={f"{name} {number}": "simulated" for name in ("rhel", "rocky", "almalinux") for number in (9, 10)},
    packages=Packages(
        stacks={"pacemaker": PACEMAKER, "patroni": PATRONI},
        server="postgresql{}-server",
        extensions=_list_extension_packages,
        prerequisites={"perl": "perl-interpreter", "tar": "tar", "ss": "iproute", "pgrep": "procps-ng"},
        everywhere=("diffutils", "policycoreutils-python-utils"),
        node_tools=("postgresql{}-contrib", PYTHON, "openssl", *(f"perl({name})" for name in PERL_MODULES)),
        services={
            "Kerberos and LDAP clients": ("krb5-workstation", "openldap-clients"),
            "Zabbix agent": ("zabbix-agent",),
            "sysctl": ("procps-ng",),
            "psql": ("postgresql{}",),
            "Python": (PYTHON,),
            "postgres exporter": (),  # neither the distribution nor PGDG has the exporters
            "pgbouncer exporter": (),
        },
        programs={},
        certificate_authorities="ca-certificates",
        locales="glibc-locale-source",
        ipmi=(_fence_agent_package("fence_ipmilan"), "ipmitool"),
        fence_agent=_fence_agent_package,
    ),
    commands=Commands(
        find_unpackaged='for path; do rpm --quiet --query --file "$path" > /dev/null || echo "$path"; done',
        find_uninstalled='for name; do rpm --query --whatprovides "$name" > /dev/null || echo "$name"; done',
        find_modified=FIND_MODIFIED,
        find_version=VERSIONS + FIND_VERSION,
        find_package="rpm --query --file --queryformat='%{NAME}\\n' \"$(readlink -f \"$path\")\" | grep -m 1 -v ' '",
        find_icu=FIND_ICU,
        list_files="rpm --query --list",
        find_server_unit=FIND_SERVER_UNIT,
        register_server=read_script("redhat_register.sh"),
        add_service=read_script("redhat_service.sh"),
        adapt=with_variables(
            read_script("redhat_adapt.sh"),
            directories=f"{PATHS.config} {PATHS.home} {PATHS.logs}",
            versions=" ".join(map(str, range(13, 20))),
            links=PATHS.programs.partition("/{")[0],
        ),
        has_firewall="systemctl is-active --quiet firewalld",
        open_ports=read_script("firewalld.sh"),
        find_security_updates=f"{UPGRADES} --security; {UPGRADES} 'postgresql*-server'",
        package_state="/var/lib/rpm/rpmdb.sqlite /var/cache/dnf/*.solv",
        needs_reboot="dnf --disablerepo='*' needs-restarting --reboothint | grep -q '^Reboot is required'",
        install_by_hand="dnf install",
        make_locale="dnf install glibc-all-langpacks",
    ),
    installer=Dnf(SOURCES),
    server_unit="{name}.service",
    has_config_in_data=True,
    unmanaged_server="keep postgresql.conf in the data directory, and start PGDG's programs from a systemd unit",
    files={
        EXCLUDE: File(
            with_variables(read_script("dnf_exclude.sh"), patterns=" ".join(f"{name}*" for name in OF_CLUSTERS))
        ),
        **{
            f"{UNITS}/{unit}.service.d/tuchanka.conf": File(f"[Service]\nExecStartPre=/bin/sh -e {EXCLUDE}\n")
            for unit in ("dnf-automatic", "dnf-automatic-install")
        },
    },
    has_old_python=True,
    companions={
        PATHS.etcd_config: {f"{UNITS}/etcd.service.d/layout.conf": File(ETCD)},
        f"{UNITS}/pacemaker-watch.service": {f"{UNITS}/pacemaker-watch.service.d/daemons.conf": File(WATCH)},
    },
)
