#!/bin/sh
# Restarts a Patroni and leaves its server running, which Patroni does only in a pause.
# Arguments: the unit, patroni.yml, the endpoints of etcd, this member's key, "pause" or "paused", seconds for each wait.
set -eu
unit=$1 config=$2 endpoints=$3 key=$4 pausing=$5 seconds=$6

member() {
    etcdctl --endpoints="$endpoints" --dial-timeout=1s --command-timeout=2s get "$key" "$@"
}
is_paused() {
    member --print-value-only | grep -q '"pause": *true'
}
has_resumed() {
    value=$(member --print-value-only) && ! echo "$value" | grep -q '"pause": *true'
}
has_new_lease() {
    lease=$(member --write-out=fields | grep '^"Lease"') && [ "$lease" != "$old_lease" ]
}
set_pause() {
    patronictl -c "$config" edit-config --force --quiet --set="pause=$1"
}
await() {
    deadline=$(($(cut -d . -f 1 /proc/uptime) + seconds))
    until "$1"; do
        if [ "$(cut -d . -f 1 /proc/uptime)" -ge "$deadline" ]; then
            echo "$unit $2 within $seconds s" >&2
            exit 1
        fi
        sleep 0.2
    done
}

systemctl is-active --quiet "$unit" || exit 0
if [ "$pausing" = pause ]; then
    trap 'set_pause ""' EXIT
    set_pause true
fi
await is_paused "has not paused"
old_lease=$(member --write-out=fields | grep '^"Lease"')
systemctl restart "$unit"
await has_new_lease "has not reached etcd"
if [ "$pausing" = pause ]; then
    trap - EXIT
    set_pause ""
    await has_resumed "has not resumed"
fi
