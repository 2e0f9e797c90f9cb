#!/bin/sh
# Waits until a server has ended its recovery, has replayed the WAL up to a position, or has stopped. Runs as postgres.
# Meanwhile it prints how much of the WAL is replayed, in the form that pg_basebackup uses.
# Arguments: the data directory, the numbers of the first and the last WAL segment, the position or "", psql's command.
data=$1 first=$2 last=$3 position=$4
shift 4
segment_kb=16384
question="select not pg_is_in_recovery() or pg_last_wal_replay_lsn() >= nullif('$position', '')::pg_lsn"

while postmaster=$(head -n 1 "$data/postmaster.pid" 2> /dev/null) && [ -e "/proc/$postmaster/cwd" ]; do
    segment=$(pgrep -aP "$postmaster" -f ': startup' | grep -oE '[0-9A-F]{16}( |$)' | cut -c 1-16)
    if [ -n "$segment" ]; then
        replayed=$((0x${segment%????????} * 256 + 0x${segment#????????} - first))
        total=$((last - first + 1))
        [ "$replayed" -lt 0 ] || echo "$((replayed * segment_kb))/$((total * segment_kb)) kB"
    fi
    if grep -q '^ready' "$data/postmaster.pid" && [ "$(echo "$question" | "$@" 2> /dev/null)" = t ]; then exit; fi
    sleep 0.2
done
