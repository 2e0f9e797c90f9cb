# shellcheck shell=sh
# Functions for the scripts of mistakes. Call "edit FILE" before changing a configuration file; "put_back FILE" restores
# the file. "begin" reads a client's script and runs it in the background, with $PSQL and $PORT set, until "end".
# Variables: instance, port, config, data, programs, as_postgres, sockets, database, options.
# shellcheck disable=SC2154 # the caller sets the variables
set -eu
# A mistake and the backup of its file have to survive a power cut. Tables and WAL are on the other disk.
trap 'sync --file-system /etc' EXIT
sql() { $as_postgres env "$options" "$programs/psql" -XAtq -v ON_ERROR_STOP=1 -h "$sockets" -p "$port" -d "$database" "$@"; }
serves() { "$programs/pg_isready" -q -h "$sockets" -p "$port"; }
is_primary() { serves && [ "$(sql -c 'select pg_is_in_recovery()')" = f ]; }
reload() { ! serves || kill -HUP "$(head -n 1 "$data/postmaster.pid")"; }
edit() { [ -e "$config/$1.people" ] || cp -p "$config/$1" "$config/$1.people"; }
put_back() { [ ! -e "$config/$1.people" ] || mv "$config/$1.people" "$config/$1"; reload; }
begin() {
    cat > /run/tuchanka-people
    systemd-run --quiet --collect --uid=postgres --unit=tuchanka-people --setenv="$options" \
        --setenv="PSQL=$programs/psql -XAtq -h $sockets -p $port" --setenv="PORT=$port" sh /run/tuchanka-people
}
end() { ! systemctl --quiet is-active tuchanka-people || systemctl stop tuchanka-people; }
exit_when_streaming() {
    for _ in $(seq 100); do
        sql -c 'select application_name from pg_stat_replication' | grep -q tuchanka-people && exit 0
        sleep 0.1
    done
    echo 'the client does not stream' >&2
    exit 1
}
