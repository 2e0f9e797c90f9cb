# shellcheck shell=sh disable=SC2154
# Restarts the server of a data directory under the distribution's unit. Runs as root, and is safe to repeat.
# Variables: unit, data, programs, port, sockets, config (which has the new files, ending in .plain), own and suffix
# (as in exchange.sh), dropped (a pattern of parameters), slots, vips. The function add_service is the system's.
cd /
as_postgres() { runuser -u postgres -- "$@"; }
# shellcheck disable=SC3013 # dash has -ef
is_running() { [ "/proc/$(head -n 1 "$data/postmaster.pid" 2> /dev/null)/cwd" -ef "$data" ]; }

if [ -e "$config/postgresql.conf.plain" ]; then
    ! is_running || as_postgres "$programs/pg_ctl" stop --silent --pgdata="$data" --mode=fast --timeout=604800
    as_postgres rm -f "$data/postmaster.pid" "$data/patroni.dynamic.json" "$data"/tuchanka.*
    as_postgres rm -f "$data"/pg_replslot/tuchanka.* "$own"/*"$suffix"
    as_postgres touch "$data/postgresql.auto.conf"
    as_postgres sed -i -E "/^\s*($dropped)\s*=/Id" "$data/postgresql.auto.conf"
    for slot in $slots; do  # at its start, PostgreSQL deletes what ends in .tmp
        [ ! -d "$data/pg_replslot/$slot" ] || as_postgres mv -T "$data/pg_replslot/$slot" "$data/pg_replslot/$slot.tmp"
    done
    sync "$data/postgresql.auto.conf" "$data/pg_replslot" "$data"
    for name in pg_hba pg_ident postgresql; do
        file=$config/$name.conf
        [ ! -e "$file.plain" ] || as_postgres mv --backup=numbered "$file.plain" "$file"
    done
fi
for vip in $vips; do
    ip -4 -oneline address show to "$vip" | while read -r _ card _ address _; do ip address del "$address" dev "$card"; done
done
add_service
systemctl daemon-reload
systemctl start "$unit"
while is_running && ! "$programs/pg_isready" --quiet --host="$sockets" --port="$port" --username=postgres; do sleep 0.2; done
is_running || { echo "error: the server did not start; see 'journalctl -u $unit'"; exit 1; }
sync "$config"
sync --file-system /etc
