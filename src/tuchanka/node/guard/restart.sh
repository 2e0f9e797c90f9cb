#!/bin/sh
# Puts changed files of patroni-guard in force: a guard runs for each running Patroni that has its settings,
# unless an administrator has masked the guard.
systemctl daemon-reload
for unit in $(systemctl list-units --plain --no-legend 'patroni-guard@*' | cut -d ' ' -f 1); do
    systemctl stop "$unit"
done
[ -e /etc/systemd/system/patroni-guard@.service ] || exit 0
for file in /etc/patroni/*.guard; do
    scope=$(basename "$file" .guard)
    [ -e "$file" ] || continue
    [ "$(systemctl is-enabled "patroni-guard@$scope")" != masked ] || continue
    ! systemctl is-active --quiet "patroni@$scope" || systemctl start "patroni-guard@$scope"
done
