# shellcheck shell=sh disable=SC2154
# Gives a data directory its own copy of PGDG's unit, which starts at boot. Variables: own, unit, version, data.
umask 022
file=/etc/systemd/system/$unit
sed "s|^Environment=PGDATA=.*|Environment=PGDATA=$data|" "/usr/lib/systemd/system/postgresql-$version.service" > "$file"
rm -f "$file.d/tuchanka.conf"
[ ! -d "$own" ] || runuser -u postgres -- rmdir --ignore-fail-on-non-empty "$own"
systemctl enable --quiet "$unit"
