#!/bin/sh
# Keeps the WAL that new standbys need, from the start of their base backups until they have caught up. Runs as postgres.
# The slot is temporary, so it ends with this script and with a restart. The script ends before the WAL fills the disk:
# when less than a tenth of the disk is free, and less than half of the space that was free at the start.
# Arguments: the WAL directory, the slot, the standbys' names as an array, and the command that runs psql.
wal=$1 slot=$2 standbys=$3
shift 3

blocks() { stat --file-system --format="$1" "$wal/"; }
at_start=$(blocks %a)
has_room() { [ "$((10 * $(blocks %a)))" -ge "$(blocks %b)" ] || [ "$((2 * $(blocks %a)))" -ge "$at_start" ]; }

{
    echo "select pg_create_physical_replication_slot('$slot', true, true);"
    while has_room; do
        echo "select pg_replication_slot_advance(slot_name, needed) from pg_replication_slots, (
            select min(flush_lsn) as needed, count(flush_lsn) as standbys from pg_stat_replication
            where application_name = any ('$standbys'::text[])) as copies
            where slot_name = '$slot' and standbys = cardinality('$standbys'::text[]) and needed > restart_lsn;" ||
            exit # psql has ended, and systemd ignores SIGPIPE
        sleep 2
    done
} | PGOPTIONS='-c log_statement=none' "$@" > /dev/null
