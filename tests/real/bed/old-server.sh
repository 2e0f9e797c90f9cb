#!/bin/bash
# Run as root on a server that has PostgreSQL 17: makes an old "primary" on pg1, or its hand-made "replicas" on pg2.
set -eu
cd /
unset PGPASSWORD
config=/etc/postgresql/17/main
as_postgres() { runuser -u postgres -- "$@"; }
add_password() { as_postgres sh -c "umask 077; echo '$1' >> /var/lib/postgresql/.pgpass"; }

make_replica() { # its name, its port, and options of pg_basebackup
    local name=$1 port=$2 data=/var/lib/postgresql/17/$1
    shift 2
    pg_createcluster 17 "$name" --port "$port" -- --no-sync > /dev/null
    rm -r "$data"
    as_postgres pg_basebackup -h 10.77.0.11 -p 5432 -U replicator -D "$data" -R -c fast --no-sync "$@"
    systemctl start "postgresql@17-$name"
}

if [ "$1" = replicas ]; then
    add_password '*:*:replication:replicator:replicator'
    make_replica main 5432 --create-slot --slot spare
    make_replica reports 5433
    exec sync --file-system /etc /var/lib/postgresql
fi

apt-get -qq -y --no-install-recommends install postgresql-17-cron > /dev/null
pg_createcluster 17 main --port 5432 -- --no-sync > /dev/null
printf '%s\n' "listen_addresses = '*'" "shared_preload_libraries = pg_cron" "cron.database_name = shop" \
    > "$config/conf.d/own.conf"
sed -i '1i local all postgres peer map=admins' "$config/pg_hba.conf"
printf 'admins %s postgres\n' postgres root >> "$config/pg_ident.conf"
printf 'host %s 10.77.0.0/24 md5\n' 'shop old,clerk' 'replication replicator' >> "$config/pg_hba.conf"
add_password 'localhost:5432:shop:clerk:clerk'
systemctl start postgresql@17-main
systemctl enable --quiet pg_dump@17-main.timer
psql -Xq -U postgres -v ON_ERROR_STOP=1 > /dev/null << 'END'
create role admin login;
create role rewinder;
create role replicator login replication password 'replicator';
create role clerk login password 'clerk';
set password_encryption = md5;
create role old login password 'old';
create database shop owner clerk;
\connect shop
create extension pg_cron;
create table ticks ();
grant insert on ticks to clerk;
select cron.schedule_in_database('tick', '2 seconds', 'insert into ticks default values', 'shop', 'clerk');
END
sync --file-system /etc /var/lib/postgresql
