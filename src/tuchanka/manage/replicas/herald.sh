#!/bin/sh
# Runs on a replica that was promoted after a disaster. It logs in at the old nodes, whose watch then stops their
# cluster. It ends when each old node has another cluster's certificate or password.
# Arguments: psql, and a connection string for each old server.
psql=$1
shift
for server; do
    until LC_ALL=C "$psql" -XAtqw -d "$server" -c 'select pg_sleep(60)' 2>&1 |
        grep -Eq 'certificate verify failed|password authentication failed'; do
        sleep 5
    done &
done
wait
