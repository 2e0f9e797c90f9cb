#!/bin/sh
# Starts a trial server with new files and the certificates beside the real data. It prints the shared memory that the
# server would need and the node's memory, in MiB. Follows trial_server.sh; runs as postgres.
# shellcheck disable=SC2154 # create_trial_server sets the variables
# Arguments: PostgreSQL's programs, the real data directory, the trial's name. The files come as an archive.
programs=$1 data=$2
create_trial_server "$programs" "$3" 10
tar --extract --touch --directory="$trial"
find "$data" -ignore_readdir_race -maxdepth 1 -type f \
    '(' -name '*.crt' -o -name '*.key' -o -name '*.pem' -o -name '*.crl' ')' \
    -exec ln -s -t "$trial" {} +
options="$options -c hba_file=$trial/pg_hba.conf -c ident_file=$trial/pg_ident.conf"
# shellcheck disable=SC2086 # a list of words
show() { "$programs/postgres" -D "$trial" $options -C "$1"; }
# The node's own certificate is a secret that apply gives it before these files, if it lacks it.
own=/etc/tuchanka/tls.pem
[ -e "$own" ] || [ "$(show ssl_cert_file)" != "$own" ] || options="$options -c ssl=off"
# PostgreSQL 13 and 14 don't tell the size; they only read their settings here.
if [ "$(cat "$trial/PG_VERSION")" -ge 15 ]; then tells_size=true; else tells_size=false; fi
if $tells_size; then show shared_memory_size; else show wal_level; fi
awk '/^(MemTotal|SwapTotal):/ { kib += $2 } END { print int(kib / 1024) }' /proc/meminfo

# The running server holds the huge pages, and returns them when it restarts: what counts is the size of the pool.
if $tells_size && [ -e "$data/postmaster.pid" ] && [ "$(show huge_pages)" = on ]; then
    kib=$(show huge_page_size)
    [ "$kib" != 0 ] || kib=$(awk '/^Hugepagesize:/ { print $2 }' /proc/meminfo)
    pool=/sys/kernel/mm/hugepages/hugepages-${kib}kB
    pages=$(cat "$pool/nr_hugepages" "$pool/nr_overcommit_hugepages" 2> /dev/null | awk '{ n += $1 } END { print n + 0 }')
    wanted=$(show shared_memory_size_in_huge_pages)
    if [ "$wanted" -gt "$pages" ]; then
        echo "FATAL:  huge_pages = on needs $wanted huge pages, and vm.nr_hugepages allows $pages" >&2
        exit 1
    fi
fi
start_trial_server "$trial" 60 >&2 2> /dev/null
