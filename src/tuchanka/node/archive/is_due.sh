#!/bin/sh
# Exits with status 0 if archive-keeper has to run, and with status 1 if that run would find nothing new.
# Arguments: the instance, its data directory, the directory of its marks, and the files of the settings.
#
# The keeper rests until the time that it has written after a successful run, or until the WAL, the server, the
# settings, the outcomes of the checks or the archive change.
instance=$1 data=$2 marks=$3/${ARCHIVE_PREFIX-}$1
shift 3
if [ ! -e "$data/postmaster.pid" ] || [ -e "$data/standby.signal" ]; then
    # No run can take back a failure of this copy's time as the primary, and its next promotion would report that.
    [ ! -e "$marks.archive-failed" ] || rm -f "$marks.archive-failed"
    exit 1
fi

ask_archive() { timeout --signal=KILL 2 pgbackrest --stanza="$instance" --output=json "$@" 2> /dev/null; }

describe_inputs() {
    stat -L -c '%i %y' "$data/postmaster.pid" "$data/pg_wal/archive_status" "$data"/tuchanka.* "$@" 2>&1
    info=$(ask_archive info) || return
    id=${info##*\"id\":\"}
    printf '%s\n' "$info"
    ask_archive repo-ls "archive/$instance/${id%%\"*}"
}

is_resting() {
    { read -r began ends < "$marks.archive-rest" && read -r before < "$marks.archive-seen"; } 2> /dev/null || return
    now=$(date +%s)
    [ "$seen" = "$before" ] && [ "$began" -le "$now" ] && [ "$now" -lt "$ends" ]
}

seen=''
if [ ! -e "$marks.push-failed" ] && inputs=$(describe_inputs "$marks.archive-verify" "$marks.archive-restore" "$@"); then
    seen=$(printf %s "$inputs" | cksum)
    ! is_resting || exit 1
fi
rm -f "$marks.archive-rest"
echo "$seen" > "$marks.archive-seen"
exit 0
