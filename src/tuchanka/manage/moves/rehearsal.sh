#!/bin/sh
# Runs the SQL on standard input in a temporary server without a TCP port, and prints psql's messages.
# Arguments: the directory of PostgreSQL's programs, the value of shared_preload_libraries, and psql's options.
set -eu
directory=$(mktemp -d /var/tmp/tuchanka-rehearsal.XXXXXX)
server=
trap '[ -z "$server" ] || kill -QUIT "$server" || true; wait; rm -rf "$directory"' EXIT
trap 'exit 1' HUP INT PIPE TERM
cd "$directory"
"$1/initdb" --no-sync --auth=trust --locale=C --encoding=UTF8 data > /dev/null
setpriv --pdeathsig QUIT "$1/postgres" -D data -k "$directory" -p 5432 -c listen_addresses= -c fsync=off \
    -c shared_buffers=16MB -c max_wal_size=64MB -c temp_file_limit=64MB -c autovacuum=off -c max_worker_processes=0 \
    -c shared_preload_libraries="$2" > log 2>&1 &
server=$!
tries=600
until "$1/pg_isready" --quiet --host="$directory" --port=5432; do
    tries=$((tries - 1))
    if [ "$tries" = 0 ] || ! kill -0 "$server" 2> /dev/null; then
        cat log >&2
        exit 1
    fi
    sleep 0.1
done
PGOPTIONS=$3 "$1/psql" -Xq --echo-errors --host="$directory" --port=5432 --output=/dev/null postgres 2>&1
