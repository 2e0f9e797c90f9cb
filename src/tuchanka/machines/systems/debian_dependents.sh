#!/bin/sh
# Prints the units and the files that use Debian's name for a server. The path of its data directory does not count.
# Arguments: the root directory, the server's version, and its name.
root=$1 version=$2 name=$3
find "$root/etc/systemd/system" -type l '(' -name "*@$version-$name.*" -o -path "*@$version-$name.service.*" ')' \
    ! -name 'postgresql@*' -printf '%f\n'
grep -rlIsE "^[^#]*([[:space:]=@\"']|/etc/postgresql/)${version}[-/[:space:]]+$name\b" \
    "$root"/etc/cron* "$root/var/spool/cron" "$root/etc/systemd/system" "$root/etc/postgresql-common/user_clusters" \
    "$root/usr/local/bin" "$root/usr/local/sbin"
