#!/bin/sh
# Stops the proxies whose units were removed, and reloads the others without ending a session.
wanted=/etc/systemd/system/multi-user.target.wants
for link in "$wanted"/proxy-pgbouncer@* "$wanted"/proxy-haproxy@*; do
    [ ! -L "$link" ] || [ -e "$link" ] || { systemctl stop "${link##*/}"; rm "$link"; }
done
systemctl daemon-reload
systemctl try-reload-or-restart 'proxy-haproxy@*' 'proxy-pgbouncer@*'
for unit in /etc/systemd/system/proxy-watch@*.service; do
    [ -e "$unit" ] || continue
    ! systemctl is-active --quiet "proxy-haproxy@${unit##*@}" || systemctl restart "${unit##*/}"
done
