#!/bin/sh
# Waits until a server has ended its recovery, and fails if the server stops instead. Runs as postgres.
# Meanwhile it prints how much of the WAL is replayed, in the form that pg_basebackup uses.
# Arguments: the data directory, the numbers of the first and the last WAL segment, a segment's kB, psql's command.
data=$1 first=$2 last=$3 segment_kb=$4
shift 4
question="select pg_is_in_recovery()"

while postmaster=$(head -n 1 "$data/postmaster.pid" 2> /dev/null) && [ -e "/proc/$postmaster/cwd" ]; do
    segment=$(pgrep -aP "$postmaster" -f ': startup' | grep -oE '[0-9A-F]{16}( |$)' | cut -c 1-16)
    if [ -n "$segment" ]; then
        replayed=$((0x${segment%????????} * (4194304 / segment_kb) + 0x${segment#????????} - first))
        total=$((last - first + 1))
        [ "$replayed" -lt 0 ] || echo "$((replayed * segment_kb))/$((total * segment_kb)) kB"
    fi
    if grep -q '^ready' "$data/postmaster.pid" && [ "$(echo "$question" | "$@" 2> /dev/null)" = f ]; then exit 0; fi
    sleep 0.2
done
exit 1
