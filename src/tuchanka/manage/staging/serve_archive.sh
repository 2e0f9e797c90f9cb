# shellcheck shell=sh disable=SC2154
# "free" ends the server of an interrupted refresh of the same copy, and prints what else has the port.
# "start" starts a pgBackRest server for one stanza. Variables: unit, purpose, port, path, stanza.
is_listening() { [ -n "$(ss -Hltn "sport = :$port")" ]; }

if [ "$1" = free ]; then
    [ "$(systemctl show --value --property=Description "$unit")" != "$purpose" ] || systemctl stop "$unit"
    if systemctl is-active --quiet "$unit"; then echo "the unit $unit"; elif is_listening; then echo "another program"; fi
    exit 0
fi

# A client chooses the paths. So the server's root has only the programs, its own keys, and this stanza, all read-only.
mkdir -p "/run/$unit/root"
system="/usr -/lib -/lib64 /etc/passwd /etc/group -/etc/ld.so.cache -/etc/alternatives"
own=$(find "/run/$unit" -maxdepth 1 -type f -printf ' %p')
systemd-run --quiet --collect --unit="$unit" --description="$purpose" --uid=postgres --nice=10 \
    -p RootDirectory="/run/$unit/root" -p MountAPIVFS=no -p PrivateTmp=yes -p NoNewPrivileges=yes \
    -p BindReadOnlyPaths="$system$own $path/archive/$stanza $path/backup/$stanza" \
    -p SystemCallFilter='~connect' -p SystemCallErrorNumber=EPERM \
    /usr/bin/pgbackrest --config="/run/$unit/pgbackrest.conf" server
until is_listening; do
    systemctl is-active --quiet "$unit" || { echo "error: the archive's reader failed; see 'journalctl -u $unit'" >&2; exit 1; }
    sleep 0.1
done
