# shellcheck shell=sh
# Prints "PORT<tab>WHO" for everything on this machine that would take one of the ports at its next boot.
# Arguments: the configuration directory of the cluster's own server, or "-"; then the ports.
# $CLAIMS_ROOT stands before every path, for tests.
ROOT=${CLAIMS_ROOT-}
own=$1
shift
ports=$(echo "$*" | tr ' ' '|')
units=$ROOT/etc/systemd/system
tab=$(printf '\t')

claim() { # reads port numbers; argument: who has them
    grep -xE "$ports" | sort -u | sed "s|\$|$tab$1|"
}

is_enabled() {
    for link in "$units"/*.wants/"$1"; do [ -h "$link" ] && return 0; done
    return 1
}

postgres_port() { # argument: a directory with postgresql.conf
    found=$(cat "$1/postgresql.conf" "$1"/conf.d/*.conf "$1/postgresql.auto.conf" 2>/dev/null |
        sed -nE "s/^\s*port\s*=?\s*'?([0-9]+).*/\1/p" | tail -n 1)
    echo "${found:-5432}"
}

# Debian's postgresql.service starts every cluster whose start.conf says "auto", or is missing.
for file in "$ROOT"/etc/postgresql/*/*/postgresql.conf; do
    folder=${file%/*}
    name=${folder#"$ROOT"/etc/postgresql/}
    if [ ! -e "$file" ] || [ "$folder" = "$ROOT$own" ]; then continue; fi
    if is_enabled "postgresql@${name%/*}-${name#*/}.service" ||
        { is_enabled postgresql.service && ! grep -qsE '^\s*(manual|disabled)' "$folder/start.conf"; }; then
        postgres_port "$folder" | claim "Debian's PostgreSQL cluster $name"
    fi
done

# A single server of Red Hat's family that the cluster takes over, or has taken over.
is_taken_over() { [ "$1" = "${own##*/}.service" ] || [ -e "$units/$1.d/tuchanka.conf" ]; }

# Proxies and pools, by their configuration.
while read -r unit pattern files; do
    is_enabled "$unit.service" || continue
    for file in $files; do
        # shellcheck disable=SC2086 # a pattern of file names
        cat "$ROOT"$file 2>/dev/null
    done | sed 's/[#;].*//' | grep -E "^\s*$pattern\b" | grep -oE '[ :=][0-9]+(\s|,|$)' | tr -cd '0-9\n' |
        claim "$unit.service"
done <<END
pgbouncer listen_port /etc/pgbouncer/pgbouncer.ini
pgpool2 port /etc/pgpool2/pgpool.conf
haproxy bind /etc/haproxy/haproxy.cfg /etc/haproxy/conf.d/*
nginx listen /etc/nginx/nginx.conf /etc/nginx/*-enabled/* /etc/nginx/*.d/*
END

# Sockets of systemd's, and units of the owner's that name the port, or start PostgreSQL or etcd.
for link in "$units"/*.wants/*.socket "$units"/*.wants/*.service; do
    unit=${link##*/}
    ! is_taken_over "$unit" || continue
    case $unit in
    tuchanka-*.socket) continue ;;
    postgresql.service | postgresql-*.service) ;;
    *.service) [ -f "$units/$unit" ] || [ -f "$ROOT/usr/local/lib/systemd/system/$unit" ] || continue ;;
    esac
    lines=$(grep -hsE '^\s*(ListenStream|ListenDatagram|ExecStart|Environment)=' "$link" "$units/$unit".d/*.conf)
    {
        echo "$lines" | sed -nE 's/^\s*Listen\w+=(.*:)?([0-9]+)\s*$/\2/p'
        echo "$lines" | grep -oiE '(listen\S*[ =]\S*:|(docker|podman) .* -p ?)[0-9]+' |
            grep -oE '[0-9]+$'
        case $lines in
        *bin/postgres\ * | *bin/postmaster\ * | *bin/pg_ctl\ *)
            data=$(echo "$lines" | sed -nE 's,.*(-D ?|PGDATA=)(/[^ "]+).*,\2,p' | tail -n 1)
            named=$(echo "$lines" | sed -nE 's/.*(-p ?|port[ =]|PGPORT=)([0-9]+).*/\2/p' | tail -n 1)
            echo "${named:-$(postgres_port "$ROOT$data")}"
            ;;
        *--listen-client-urls* | *ETCD_LISTEN_CLIENT_URLS*) ;;
        *bin/etcd | *bin/etcd[[:space:]]*) printf '2379\n2380\n' ;;
        esac
    } | claim "$unit"
done

# Containers that Docker starts again.
if is_enabled docker.service; then
    for file in "$ROOT"/var/lib/docker/containers/*/hostconfig.json; do
        grep -qsE '"RestartPolicy":\{"Name":"(always|unless-stopped)"' "$file" || continue
        container=$(basename "${file%/*}" | cut -c 1-12)
        grep -oE '"HostPort":"[0-9]+' "$file" | grep -oE '[0-9]+' | claim "the Docker container $container"
    done
fi

# An etcd that runs outside Debian's unit has the ports already, or takes them when the cluster's is stopped.
for pid in $([ -n "$ROOT" ] || pgrep -x etcd); do
    grep -qs '/etcd\.service$' "/proc/$pid/cgroup" ||
        ss -Hlntp | grep "pid=$pid," | awk '{ sub(/.*:/, "", $4); print $4 }' | claim "another etcd (PID $pid)"
done
exit 0
