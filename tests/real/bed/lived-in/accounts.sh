#!/bin/bash
# The user postgres exists before any package: with another uid on each server, and its home elsewhere.
number=$(hostname -I | sed 's/ .*//; s/.*\.//')
groupadd --gid "$((5000 + number))" postgres
useradd --uid "$((5000 + number))" --gid postgres --create-home --home-dir /home/postgres --shell /bin/bash postgres
# It is no system user, so logind would remove its shared memory; this is what 'status' tells the owner to do.
mkdir -p /etc/systemd/logind.conf.d
printf '[Login]\nRemoveIPC=no\n' > /etc/systemd/logind.conf.d/postgres.conf
systemctl try-restart systemd-logind
