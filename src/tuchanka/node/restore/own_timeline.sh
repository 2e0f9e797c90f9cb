#!/bin/sh
# Removes the timelines above a stopped copy's own from pg_wal, and records the highest number in use for fetch.pl.
# The segments go before their history, which explains them. This runs as postgres.
# Arguments: the data directory, the copy's timeline, and the highest number that is known elsewhere.
set -e
cd "$1"
taken=$3 record=tuchanka.taken-timeline
for history in pg_wal/????????.history; do
    name=${history#*/} && name=${name%.*}
    [ -e "$history" ] || continue
    [ $((0x$name)) -gt "$2" ] || continue
    [ $((0x$name)) -le "$taken" ] || taken=$((0x$name))
    rm -f "pg_wal/$name"???????????????? "pg_wal/archive_status/$name"* "$history"
done
[ "$taken" -gt "$2" ] || exit 0
{ grep -sxE '[0-9]+' $record || :; echo "$taken"; } | sort -n | tail -n 1 > $record.new
sync $record.new
mv $record.new $record
sync . pg_wal/
