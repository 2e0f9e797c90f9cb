#!/bin/sh
# The server outside the cluster that the habit "subscription" subscribes to. Runs as postgres.
# Usage: publisher.sh create|serve|remove DIRECTORY [PORT ADDRESS CLIENT...]
set -eu
action=$1 data=$2

case $action in
create)
    port=$3 address=$4
    shift 4
    initdb --no-sync --pgdata "$data" --auth-local peer --auth-host reject --locale C --encoding UTF8 >/dev/null
    {
        echo "local all all peer"
        for client; do echo "host postgres publisher $client/32 scram-sha-256"; done
    } >"$data/pg_hba.conf"
    # After a failover, the slot is free as soon as the old primary's walsender has timed out.
    cat >>"$data/postgresql.conf" <<SETTINGS
port = $port
listen_addresses = '$address'
unix_socket_directories = '$data'
shared_buffers = 8MB
max_wal_size = 64MB
min_wal_size = 32MB
wal_level = logical
wal_sender_timeout = 10s
SETTINGS
    sync --file-system "$data"
    ;;
serve)
    exec postgres -D "$data"
    ;;
remove)
    if pg_ctl --pgdata "$data" status >/dev/null 2>&1; then pg_ctl --pgdata "$data" --mode immediate --silent stop; fi
    rm -rf "$data"
    ;;
esac
