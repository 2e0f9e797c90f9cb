#!/bin/sh
# Starts a server on an empty data directory, which no client reaches and which archives nothing. It prints the shared
# memory that it would want and the node's memory, in MiB, and starts with little. Files beside the real data, such
# as certificates, are there for it, too. Follows the function make_trial_directory; runs as postgres.
# Arguments: PostgreSQL's programs, the real data directory, the trial's name. The files come as an archive.
programs=$1 data=$2
trial=$(make_trial_directory "$programs" "$3")
trap 'remove_trial_directory "$programs" "$trial"' EXIT
nice "$programs/initdb" -D "$trial" -A peer --no-sync > /dev/null
tar --extract --touch --directory="$trial"
find "$data" -maxdepth 1 -type f '(' -name '*.crt' -o -name '*.key' -o -name '*.pem' -o -name '*.crl' ')' \
    -exec ln -s -t "$trial" {} +
options="-c data_directory=$trial -c hba_file=$trial/pg_hba.conf -c ident_file=$trial/pg_ident.conf"
options="$options -c external_pid_file=$trial/pid -c unix_socket_directories=$trial -c listen_addresses="
options="$options -c log_destination=stderr -c logging_collector=off -c log_line_prefix= -c lc_messages=C"
options="$options -c archive_mode=off"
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
"$programs/pg_ctl" start -s -w -D "$trial" -l "$trial/log" -o "$options -c shared_buffers=16MB -c huge_pages=off" \
    2> /dev/null || { cat "$trial/log" >&2; exit 1; }
