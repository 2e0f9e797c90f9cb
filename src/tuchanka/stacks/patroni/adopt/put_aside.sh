#!/bin/sh
# Renames a standby's data directory, so that Patroni takes a new base backup. Runs as postgres.
# Arguments: "check" or "rename", the programs, and the data directory. It prints the new path of the data.
set -eu
programs=$2 data=$3
refuse() { echo "$1" >&2; exit 3; }

if [ -L "$data" ] || [ -L "$data/pg_wal" ] || [ ! -w "${data%/*}" ] ||
    [ "$(stat -c %d "$data" "$data/pg_wal" "${data%/*}" | sort -u | wc -l)" != 1 ] ||
    [ -n "$(ls "$data/pg_tblspc")" ]; then
    refuse "$data is a link or mount point, or has tablespaces or WAL elsewhere"
fi
[ "$(du -sk "$data" | cut -f1)" -lt "$(df -k --output=avail "$data" | tail -n 1)" ] ||
    refuse "the disk of $data has no space for a second copy"
[ "$1" = rename ] || exit 0

! "$programs/pg_ctl" status -D "$data" > /dev/null 2>&1 || refuse "a server still runs on $data"
old=$data.before-$(date -u +%Y%m%dT%H%M%S)
mv -T "$data" "$old"
sync "${data%/*}"
echo "$old"
