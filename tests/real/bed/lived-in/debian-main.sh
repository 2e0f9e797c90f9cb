#!/bin/bash
# Debian's own instance "main" runs on port 5433, made by the owner's createcluster.conf. The witness has none.
[ "$(hostname)" != qw ] || exit 0
export DEBIAN_FRONTEND=noninteractive
install="apt-get -qq -y -o Dpkg::Options::=--force-unsafe-io --no-install-recommends install"
apt-get -qq update
$install postgresql-common > /dev/null
cat >> /etc/postgresql-common/createcluster.conf << 'END'
create_main_cluster = true
data_directory = '/var/lib/postgresql/owner/%v/%c'
initdb_options = '--no-sync'
shared_buffers = 16MB
huge_pages = off
END
PGPORT=5433 $install postgresql > /dev/null
read -r version _ < <(pg_lsclusters --no-header)
pg_conftool "$version" main set port 5433
systemctl restart "postgresql@$version-main"
