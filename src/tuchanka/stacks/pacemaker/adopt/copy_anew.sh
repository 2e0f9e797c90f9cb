#!/bin/sh
# Replaces a stopped copy with a base backup. Runs as postgres, and may be repeated after an interruption.
# Arguments: the programs, the data directory, the configuration's directory, and the connection string of a standby;
# without that, the copy's own primary_conninfo is used. The old data is kept, and its new path is printed.
set -eu
programs=$1 data=$2 config=$3 source=$4
new=$data.copying
refuse() { echo "$1" >&2; exit 3; }
umask 077

if [ ! -e "$data" ] && [ -e "$new/standby.signal" ]; then # interrupted between the two renamings
    mv -T "$new" "$data"
    exit
fi
mkdir -p "$data"
! "$programs/pg_ctl" status -D "$data" > /dev/null 2>&1 || refuse "a server runs on $data; stop that server"
if [ -L "$data" ] || [ -L "$data/pg_wal" ] || [ ! -w "${data%/*}" ] ||
    [ "$(stat -c %d "$data" "$data/pg_wal" "${data%/*}" 2> /dev/null | sort -u | wc -l)" != 1 ] ||
    [ -n "$(ls "$data/pg_tblspc" 2> /dev/null)" ]; then
    refuse "$data is a link or mount point, or has tablespaces or WAL elsewhere; rebuild the standby manually"
fi
rm -rf "$new"
[ "$(du -sk "$data" | cut -f1)" -lt "$(df -k --output=avail "$data" | tail -n 1)" ] ||
    refuse "the disk of $data has no space for a second copy; free disk space, or rebuild the standby manually"

[ -n "$source" ] || source=$("$programs/postgres" -D "$config" -C primary_conninfo)
[ -n "$source" ] || refuse "the configuration in $config has no primary_conninfo; set it"
case $source in postgres*://*) refuse "primary_conninfo is a URI; write it as keywords and values" ;; esac
# A password must not appear among the arguments of a process.
value="('([^'\\\\]|\\\\.)*'|[^ ]*)"
PGPASSWORD=$(printf '%s\n' "$source" | sed -nE "s/(^|.* )password *= *$value.*/\2/p" | sed -E "s/^'(.*)'$/\1/; s/\\\\(.)/\1/g")
[ -z "$PGPASSWORD" ] || export PGPASSWORD
source=$(printf '%s\n' "$source" | sed -E "s/(^| )password *= *$value//")
"$programs/pg_basebackup" --no-password --checkpoint=fast --wal-method=stream --pgdata="$new" \
    --dbname="$source application_name=pg_basebackup"

# The node keeps its own settings and certificates: its application_name is in them.
rm -f "$new/standby.signal"
(cd "$data" && find . -maxdepth 1 \( -name '*.conf' -o -name '*.conf.*' -o -name '*.d' -o -name '*.crt' \
    -o -name '*.key' -o -name '*.pem' \) -exec cp -a --remove-destination -t "$new" {} +)
sync -f "$new"
touch "$new/standby.signal"
old=$data.before-$(date -u +%Y%m%dT%H%M%S)
mv -T "$data" "$old"
mv -T "$new" "$data"
sync -f "$data"
echo "$old"
