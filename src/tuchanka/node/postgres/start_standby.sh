# shellcheck shell=sh
# Starts a standby, and waits until its crash recovery has ended. pg_ctl would wait until the standby accepts logins,
# which it may never do without its primary.
# Arguments: the directory of PostgreSQL's programs, the data directory, and the command pg_ctl start.
programs=$1 data=$2
shift 2
read_time() { stat -c %y "$data/global/pg_control"; }
is_waiting_for_wal() {
    startup=$(pgrep --parent "$(head -n 1 "$data/postmaster.pid")" --full ': startup +waiting for ') || return
    ! pgrep --parent "$startup" >/dev/null
}
# A crashed standby has that state before its start.
before=$(read_time) waits=0
"$@" &
while kill -0 $! 2>/dev/null; do
    if [ "$(read_time)" != "$before" ] && LC_ALL=C "$programs/pg_controldata" "$data" | grep -q 'in archive recovery'; then
        kill $! 2>/dev/null
        wait
        exit 0
    fi
    if is_waiting_for_wal 2>/dev/null; then waits=$((waits + 1)); fi
    if [ $waits -gt 150 ]; then
        kill $!
        echo "FATAL:  neither pg_wal nor the archive has the WAL of its last checkpoint; use another copy" >&2
        exit 1
    fi
    sleep 0.1
done
wait $!
