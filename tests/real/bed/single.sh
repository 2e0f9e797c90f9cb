#!/bin/bash
# Run as root on a lived-in server: makes the Debian cluster "store" on port 5432, with a history of its own.
# Arguments: options for initdb.
set -eu
cd /
read -r version _ < <(pg_lsclusters --no-header)
config=/etc/postgresql/$version/store
apt-get -qq -y --no-install-recommends install "postgresql-$version-cron" > /dev/null
pg_createcluster "$version" store --port 5432 --datadir "/var/lib/postgresql/$version/store" --locale en_US.UTF-8 \
    -- "$@" > /dev/null
install -d -o postgres -g postgres /srv/pgdata/fast /srv/pgwal/archive
openssl req -x509 -newkey rsa:2048 -nodes -days 900 -subj /CN=store.example.com \
    -keyout "$config/store.key" -out "$config/store.crt" 2> /dev/null
cat > "$config/conf.d/own.conf" << END
listen_addresses = '*'
wal_level = logical
shared_buffers = 96MB
max_connections = 150
max_wal_size = 256MB
shared_preload_libraries = 'pg_stat_statements,pg_cron'
search_path = '"\$user", public, sales'
timezone = 'Europe/Berlin'
shop.greeting = 'it''s a \\\\ shop'
ssl_cert_file = '$config/store.crt'
ssl_key_file = '$config/store.key'
archive_mode = on
archive_command = 'touch "/srv/pgwal/archive/%f"'
END
sed -i '1i local shop clerk peer map=staff' "$config/pg_hba.conf"
echo 'hostssl shop clerk 10.77.0.0/24 scram-sha-256' >> "$config/pg_hba.conf"
echo 'staff root clerk' >> "$config/pg_ident.conf"
chown -R postgres: "$config"
systemctl daemon-reload
systemctl start "postgresql@$version-store"
runuser -u postgres -- psql -Xq -p 5432 -v ON_ERROR_STOP=1 > /dev/null << 'END'
alter system set work_mem = '12MB';
alter system set wal_sender_timeout = '2min';
select pg_reload_conf();
create extension pg_cron;
create role clerk login password 'clerk';
create tablespace fast owner clerk location '/srv/pgdata/fast';
create database shop owner clerk;
\connect shop
create extension pg_trgm;
create table goods tablespace fast as select n, md5(n::text) as name from generate_series(1, 100000) n;
create publication goods for table goods;
select pg_create_logical_replication_slot('reader', 'pgoutput');
select pg_create_physical_replication_slot('barman');
END
