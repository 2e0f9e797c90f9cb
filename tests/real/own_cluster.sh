#!/bin/sh
# Runs a plain primary on pg1 and its standbys on pg2 and pg3, until a line is typed.
set -eu
for programs in /usr/lib/postgresql/*/bin; do PATH=$programs:$PATH; done
work=$(mktemp -d -p /tmp)
cd "$work"
stop() { pg_ctl -D "$1" -m immediate stop || true; }
trap 'stop pg3; stop pg2; stop pg1; rm -r "$work"' EXIT
trap exit HUP TERM
start() { pg_ctl -D "$1" -l "$1.log" -t 600 -o "-h $1 -k '' -c cluster_name=$1" start; }
initdb --no-sync --data-checksums --auth=trust pg1
start pg1
psql -X -h pg1 -c 'create user app; create user monitor in role pg_monitor' -c 'create database shop owner app'
for standby in pg2 pg3; do
    pg_basebackup -h pg1 -D $standby --no-sync --checkpoint=fast --write-recovery-conf --create-slot --slot=$standby
    start $standby
done
echo all servers run
read -r _
