#!/bin/sh
# Removes what is left of former proxies, and reloads the others. Only a restart of PgBouncer ends sessions;
# it is needed after a change of the parameters that match $fixed.
units=/etc/systemd/system
for link in "$units"/multi-user.target.wants/proxy-pgbouncer@* "$units"/multi-user.target.wants/proxy-haproxy@*; do
    [ ! -L "$link" ] || [ -e "$link" ] || { systemctl stop "${link##*/}"; rm "$link"; }
done
systemctl daemon-reload
list_fixed() { grep -E "${fixed:?}" "$1"; }
for folder in /etc/tuchanka/proxy/*; do
    [ -d "$folder" ] || continue
    instance=${folder##*/}
    table="ip tuchanka-proxy-$instance"
    if [ ! -e "$folder/haproxy.cfg" ]; then
        [ ! -e "/run/proxy-route-$instance" ] || for name in "$table" "$table-drain" "$table-bypass"; do
            nft "table $name; delete table $name"
        done
        rm -rf "$folder" "/run/proxy-route-$instance" "/run/proxy-release-$instance"
        rmdir --ignore-fail-on-non-empty /etc/tuchanka/proxy
        continue
    fi
    systemctl try-reload-or-restart "proxy-haproxy@$instance"
    if systemctl is-active --quiet "proxy-pgbouncer@$instance"; then
        started=/run/proxy-pgbouncer-$instance/started.ini
        [ -e "$started" ] || runuser -u postgres -- cp "$folder/pgbouncer.ini" "$started"
        # A PgBouncer that listens on the VIP may go on listening on the VIP's former address, which no node gets.
        vip=$(sed -n 's/^listen_addr = [^,]*,//p' "$folder/pgbouncer.ini")
        running=$(list_fixed "$started" | sed -E "/^listen_addr = .*,$vip(,|\$)/s/,.*/,$vip/")
        [ "$running" = "$(list_fixed "$folder/pgbouncer.ini")" ] && verb=reload || verb=restart
        systemctl "$verb" "proxy-pgbouncer@$instance"
    fi
    ! systemctl is-active --quiet "proxy-haproxy@$instance" || systemctl restart "proxy-watch@$instance"
    [ -e "$folder/pgbouncer.ini" ] || nft "table $table-bypass; delete table $table-bypass"
done
set -- /etc/tuchanka/proxy/*/pgbouncer.ini
[ -e "$1" ] || ! command -v ip > /dev/null || ip route flush table local to exact "${pooler:?}"
[ ! -d /usr/lib/tuchanka/proxy ] || rmdir --ignore-fail-on-non-empty /usr/lib/tuchanka/proxy
