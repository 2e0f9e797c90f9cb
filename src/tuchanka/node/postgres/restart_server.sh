#!/bin/sh
# Restarts a server, and waits for as long as its stop and its start make progress. Runs as root, after pg_ctl.AS_OWNER.
# Arguments: long_work.PROGRAM, the data directory, the log, the seconds without progress after which the stop
# becomes immediate, those after which the start has failed, and the command that runs pg_ctl as postgres.
set -e
meter=$1 data=$2 log=$3 stop_s=$4 start_s=$5
shift 5

steps='' flushes=0
has_progressed() {    # a wait for the disk counts ten times in a row
    measured=$(python3 -ISc "$meter" "server=$data")
    before=$steps steps=$(echo "$measured" | sed '/^flush/d')
    if [ "$steps" != "$before" ]; then flushes=0; return; fi
    flushes=$((flushes + 1))
    [ "$measured" != "$steps" ] && [ "$flushes" -le 10 ]
}
is_ready() { as_owner sed -n 8p "$data/postmaster.pid" 2> /dev/null | grep -qE '^(ready|standby)'; }

"$@" status
# A WAL client that confirms nothing holds up a fast stop.
until "$@" stop --mode fast --timeout "$stop_s"; do
    "$@" status || break
    has_progressed || { "$@" stop --mode immediate; break; }
done

"$@" start --log "$log" --timeout 10 && exit
waited=0
until is_ready; do
    "$@" status || { as_owner tail -n 5 "$log"; exit 1; }
    sleep 1
    waited=$((waited + 1))
    [ "$((waited % start_s))" != 0 ] || has_progressed || { echo "error: the start makes no progress"; exit 1; }
done
