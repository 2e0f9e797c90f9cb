#!/bin/sh
# Runs a plain primary on pg1 and its standby on pg2, until a line is typed.
set -eu
for programs in /usr/lib/postgresql/*/bin; do PATH=$programs:$PATH; done
work=$(mktemp -d -p /tmp)
cd "$work"
stop() { pg_ctl -D "$1" -m immediate stop || true; }
trap 'stop pg2; stop pg1; rm -r "$work"' EXIT
trap exit HUP TERM
start() { pg_ctl -D "$1" -l "$1.log" -t 600 -o "-h $1 -k '' -c cluster_name=$1" start; }
initdb --no-sync --data-checksums --auth=trust pg1
start pg1
psql -X -h pg1 -c 'create user app; grant create on database postgres to app; create user monitor in role pg_monitor'
pg_basebackup -h pg1 -D pg2 --no-sync --checkpoint=fast --write-recovery-conf --create-slot --slot=pg2
start pg2
echo both servers run
read -r _
