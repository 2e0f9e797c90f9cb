#!/bin/sh
# Prints the enabled units that start a PostgreSQL server on the data directory $1. Red Hat's and PGDG's units name the
# directory themselves, SUSE's in /etc/sysconfig/postgresql.
home=$(getent passwd postgres | cut -d: -f6)
for link in /etc/systemd/system/*.wants/*.service; do
    unit=${link##*/}
    text=$(cat "$link" "/usr/lib/systemd/system/$unit" "/etc/systemd/system/$unit.d/"*.conf 2> /dev/null)
    case $text in
    *postgresql-script*) text="$text
$(sed "s|~postgres|$home|" /etc/sysconfig/postgresql)" ;;
    esac
    printf '%s\n' "$text" | grep -qE '^ExecStart=[^ ]*/(postgres|postmaster|pg_ctl|postgresql-script)( |$)' || continue
    # The last definition of the directory counts.
    named=$(printf '%s\n' "$text" | tr -d "\"'" |
        sed -nE '/^#/d; s#.*(PGDATA=|DATADIR=|-D +|--pgdata[= ])(/[^ ]*).*#\2#p' | tail -n 1)
    if [ -n "$named" ] && [ "$(readlink -m "$named")" = "$(readlink -m "$1")" ]; then echo "$unit"; fi
done
