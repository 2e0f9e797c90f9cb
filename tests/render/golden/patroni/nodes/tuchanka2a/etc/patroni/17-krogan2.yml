# krogan2 on tuchanka2a. Passwords are in /etc/patroni/env.conf.
scope: "17-krogan2"
namespace: "/postgresql-common/"
name: "tuchanka2a"

etcd3:
  protocol: https
  cacert: /etc/tuchanka/patroni-ca.pem
  cert: /etc/tuchanka/patroni.pem
  key: /etc/tuchanka/patroni.key
  hosts:
  - 192.168.98.11:2379
  - 192.168.98.12:2379
  - 192.168.98.251:2379

restapi:
  # patroni-http@17-krogan2.service has this port on the node's address, and accepts HTTPS and plain HTTP there.
  listen: 127.0.0.1:8008
  connect_address: 192.168.98.11:8008
  certfile: /etc/tuchanka/patroni.pem
  keyfile: /etc/tuchanka/patroni.key

ctl:
  cacert: /etc/tuchanka/patroni-ca.pem

bootstrap:
  # What all nodes share. Patroni writes it into etcd once; afterwards 'patronictl edit-config' changes it.
  dcs:
    ttl: 30
    loop_wait: 10
    retry_timeout: 10
    primary_start_timeout: 300
    maximum_lag_on_failover: 1125899906842624
    check_timeline: true
    failsafe_mode: false
    synchronous_mode: true
    synchronous_node_count: 1
    synchronous_mode_strict: false
    # Logical replication slots belong to their clients. Patroni would drop them at the next restart.
    ignore_slots:
    - type: logical
    postgresql:
      use_pg_rewind: true
      # The script for pg_rewind sets data aside that it cannot rewind.
      remove_data_directory_on_rewind_failure: false
      remove_data_directory_on_diverged_timelines: false
      use_slots: true
      parameters:
        max_connections: "100"
        max_replication_slots: "20"
        max_wal_senders: "20"
        max_worker_processes: "32"
        wal_keep_size: "256MB"
        wal_level: "logical"

postgresql:
  listen: "*:5432"
  connect_address: 192.168.98.11:5432
  use_unix_socket: true
  data_dir: /var/lib/postgresql/17/krogan2
  # The methods before basebackup only prepare for it, and decline. The first runs before Patroni deletes the data.
  create_replica_methods: [keep_own_files, basebackup]
  keep_own_files:
    command: sh -c '/etc/patroni/17-krogan2.own-files save-before-deletion /var/lib/postgresql/17/krogan2 /var/lib/postgresql/discarded-wal/krogan2; exit 1'
    keep_data: true
    no_params: true
  basebackup:
  - checkpoint: fast
  # patroni-guard marks a standby whose collation version differs from the primary's.
  pre_promote: test ! -e /var/lib/postgresql/17/krogan2.other-collation
  bin_dir: /usr/lib/postgresql/17/bin
  bin_name:
    pg_isready: /etc/patroni/17-krogan2.pg_isready
    pg_rewind: /etc/patroni/17-krogan2.pg_rewind
    pg_basebackup: /etc/patroni/17-krogan2.pg_basebackup
  config_dir: /etc/postgresql/17/krogan2
  pgpass: /var/lib/postgresql/17-krogan2.pgpass
  authentication:
    superuser:
      username: postgres
    replication:
      username: replicator
      sslmode: verify-ca
      sslrootcert: /etc/tuchanka/replication-krogan2.pem
    rewind:
      username: rewinder
      sslmode: verify-ca
      sslrootcert: /etc/tuchanka/replication-krogan2.pem

watchdog:
  mode: "required"
