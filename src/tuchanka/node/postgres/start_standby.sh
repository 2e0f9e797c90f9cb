# shellcheck shell=sh
# Starts a standby, and waits until its crash recovery has ended. pg_ctl would wait until the standby accepts logins,
# which it may never do without its primary.
# Arguments: the directory of PostgreSQL's programs, the data directory, and the command pg_ctl start.
programs=$1 data=$2
shift 2
read_time() { stat -c %y "$data/global/pg_control"; }
# A crashed standby has that state before its start.
before=$(read_time)
"$@" &
while kill -0 $! 2>/dev/null; do
    if [ "$(read_time)" != "$before" ] && LC_ALL=C "$programs/pg_controldata" "$data" | grep -q 'in archive recovery'; then
        kill $! 2>/dev/null
        wait
        exit 0
    fi
    sleep 0.1
done
wait $!
