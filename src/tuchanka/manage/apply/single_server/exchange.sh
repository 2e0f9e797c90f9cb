# shellcheck shell=sh
# Restarts a server with the cluster's configuration ($1 is "cluster") or with its own ("single"), and goes back to the
# other configuration if it does not start. Runs as root, and is safe to repeat.
#
# While the cluster has the server, its own postgresql.conf has another name. The system then knows no such server:
# no unit starts it, and no tool deletes its data.
# Variables: own, config (the directories of both configurations), unit (the system's), data, programs, log, suffix,
# options (for postgres), overruled and of_cluster (patterns of parameters), vips, slots (which the server loses),
# as_server (pg_ctl.AS_SERVER).
# shellcheck disable=SC2154 # the caller sets the variables
cd /
exec 9< "$own"
flock 9
system=$data/postgresql.auto.conf saved=$own/postgresql.auto.conf$suffix

as_postgres() { runuser -u postgres -- "$@" 9<&-; }
pg_ctl() { as_postgres "$programs/pg_ctl" --silent --pgdata="$data" --timeout=604800 "$@"; }
postmaster() { head -n 1 "$data/postmaster.pid" 2> /dev/null; }
# shellcheck disable=SC3013 # dash has -ef
is_running() { [ "/proc/$(postmaster)/cwd" -ef "$data" ]; }
runs_with() { is_running && grep -qF -e "$1/postgresql.conf\"" -e "\"$1\"" "$data/postmaster.opts"; }
# shellcheck disable=SC2016 # the text of another script
replace() { as_postgres sh -ec 'umask 077; cat > "$0.new"; sync -d "$0.new"; mv "$0.new" "$0"; sync "${0%/*}"' "$1"; }
matching() { as_postgres sed -n -E "/^\s*($1)\s*=/I$2p" "$system"; }
rename() { [ ! -e "$own/$1" ] || { as_postgres mv -T "$own/$1" "$own/$2" && sync "$own"; }; }

stop() {
    ! is_running || pg_ctl stop --mode=fast || return
    # The unit's own stop command must have ended before another server has the data directory.
    systemctl stop "$unit"
    systemctl reset-failed "$unit" 2> /dev/null || true
}

start_in_cluster() {
    rename postgresql.conf "postgresql.conf$suffix" || return
    if [ ! -e "$saved" ]; then
        lines=$(matching "$overruled" '') && echo "$lines" | replace "$saved" || return
    fi
    lines=$(matching "$overruled" '!') && echo "$lines" | replace "$system" || return
    systemd-run --quiet --collect -p Type=forking -p TimeoutSec=infinity -p KillSignal=SIGINT \
        -p OOMPolicy=continue -p TasksMax=infinity -p Before=pacemaker.service -p After=network.target \
        sh -c "$as_server" start \
        "$programs/pg_ctl" start --silent --timeout=604800 -D "$config" -l "$log" -o "$options" && is_running
}

start_alone() {
    if [ -e "$saved" ]; then
        lines=$(matching "$of_cluster" '!' && as_postgres sed '/^$/d' "$saved") || return
        echo "$lines" | replace "$system" && rm "$saved" || return
    fi
    rename "postgresql.conf$suffix" postgresql.conf || return
    systemctl start "$unit" && is_running
}

if [ "$1" = cluster ]; then
    ! runs_with "$config" || exit 0
    stop
    if ! start_in_cluster; then
        stop && start_alone && echo "error: the server did not start (see $log), and runs with its own files again"
        exit 1
    fi
else
    [ ! -e "$own/postgresql.conf" ] || runs_with "$config" || ! is_running || exit 0
    stop  # before the VIPs go: the stop waits for the standbys that are connected to them
    for slot in $slots; do  # no SQL drops a synchronized slot; at its start, PostgreSQL deletes what ends in .tmp
        [ ! -d "$data/pg_replslot/$slot" ] || as_postgres mv -T "$data/pg_replslot/$slot" "$data/pg_replslot/$slot.tmp"
    done
    for vip in $vips; do
        ip -4 -oneline address show to "$vip" |
            while read -r _ card _ address _; do ip address del "$address" dev "$card"; done
    done
    if ! start_alone; then
        stop && start_in_cluster && echo "error: $unit did not start, so the server runs with the cluster's files again"
        exit 1
    fi
fi
systemctl daemon-reload
