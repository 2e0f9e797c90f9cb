# shellcheck shell=sh disable=SC2154,SC2086
# Gives a server of Red Hat's family the common layout, and the SELinux labels of tuchanka's files. Safe to repeat.
# Variables: directories (those of postgres), links (the directory with a link to the programs of the $versions).
umask 022
mkdir -p "$links" /usr/lib/tuchanka /etc/tuchanka
for version in $versions; do  # also for those that the owner installs later, for an upgrade
    [ -L "$links/$version" ] || ln -sT "/usr/pgsql-$version" "$links/$version"
done

# The journal is volatile by default, but the rejoin looks there for damage that was logged before a reset.
if [ ! -d /var/log/journal ]; then
    mkdir /var/log/journal
    systemd-tmpfiles --create --prefix /var/log/journal
    journalctl --flush
fi

# Only the server's package and pgBackRest create this user, but a proxy needs the user too. 26 is its reserved ID.
if ! getent passwd postgres > /dev/null && [ -e /usr/bin/pgbouncer ]; then
    groupadd --force --system --gid 26 postgres
    useradd --system --uid 26 --gid postgres --home-dir /var/lib/pgsql --shell /bin/bash postgres
fi
for directory in $directories; do
    mkdir -p "$directory"
    ! getent passwd postgres > /dev/null || chown postgres: "$directory"
done

if [ -e /sys/fs/selinux/enforce ]; then
    labels=$(semanage fcontext --list --locallist)
    label() { case $labels in *"$2 "*) ;; *) semanage fcontext --add --type "$1" "$2" ;; esac; }
    label bin_t '/usr/lib/tuchanka(/.*)?'
    label bin_t /etc/patroni/vip-check
    if [ -d /etc/tuchanka/proxy ]; then
        # The policy of release 9 has its rules for /run under /var/run.
        if grep -qs '^/run\s' /etc/selinux/*/contexts/files/file_contexts.subs_dist; then run=/var/run; else run=/run; fi
        label haproxy_var_run_t "$run/proxy-(haproxy|route)-.*"
        getsebool haproxy_connect_any | grep -q ' on$' || setsebool -P haproxy_connect_any on
    fi
    # New files inherit their directory's label, so the data is never walked.
    restorecon $directories
    restorecon -R -i /usr/lib/tuchanka /usr/lib/ocf /usr/local/bin /usr/local/sbin /etc/tuchanka /etc/patroni \
        /etc/corosync /etc/postgresql /etc/systemd/system
fi
