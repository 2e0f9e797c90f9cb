#!/bin/sh
# Drops the replication slot of another node before the WAL that it keeps fills the disk. max_slot_wal_keep_size cannot
# ensure that: the data, or another instance, may have taken the space. The cluster creates the slot again, and the node
# then needs a base backup.
# Arguments: the percentage of the disk that has to stay free, the directory of the sockets, and for each instance
# PORT:SLOT,SLOT. Other slots are never dropped.
set -u
reserve=$1 sockets=$2
shift 2

is_short_of_space() {
    data=$(sed -n 2p "$sockets/.s.PGSQL.$1.lock" 2> /dev/null) &&
        blocks=$(stat --file-system --format='%a %b' "$data/pg_wal/" 2> /dev/null) &&
        [ $((100 * ${blocks% *})) -lt $((reserve * ${blocks#* })) ]
}

# A slot is "extended" when it keeps more than max_wal_size. The checkpoint removes the WAL.
drop_oldest_slot() {
    psql -XAtqw --host="$sockets" --port="$1" --dbname=postgres --set=ON_ERROR_STOP=1 --set=slots="{$2}" <<'SQL'
SET statement_timeout = 0;
SELECT min(slot_name::text) AS slot, count(*) > 0 AS found FROM (
    SELECT slot_name FROM pg_replication_slots
    WHERE slot_type = 'physical' AND slot_name = ANY (:'slots') AND wal_status = 'extended'
    ORDER BY restart_lsn LIMIT 1
) AS oldest \gset
\if :found
SELECT count(pg_terminate_backend(active_pid)) AS ended, pg_sleep(0.2) AS slept
FROM pg_replication_slots WHERE slot_name = :'slot' \gset
SELECT format('dropped the slot %s on port %s: the WAL disk is nearly full', :'slot', :PORT)
FROM pg_drop_replication_slot(:'slot');
CHECKPOINT;
\endif
SQL
}

while :; do
    for instance; do
        if is_short_of_space "${instance%%:*}"; then
            drop_oldest_slot "${instance%%:*}" "${instance#*:}"
        fi
    done
    sleep 5
done
