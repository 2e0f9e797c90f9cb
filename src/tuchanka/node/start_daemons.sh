#!/bin/sh
# Starts the daemons that have stopped while Pacemaker or Patroni runs, and exits when none is missing.
# Arguments: the unit of Pacemaker or Patroni, and the daemons' units.
#
# A daemon must be missing in two rounds, so a command has time to stop a daemon and to remove its unit.
set -u
root=${TUCHANKA_ROOT-}
stack=$1
shift

read_property() { systemctl show --value --property="$2" "$1"; }

# Prints a unit's state, or "changing" while systemd starts or stops the unit.
read_state() {
    systemctl show --property=ActiveState,Job "$1" |
        awk -F = '{ value[$1] = $2 } END { print value["Job"] ? "changing" : value["ActiveState"] }'
}

# A pair's keeper that votes in place of the device needs only the device's registration. A new device would withdraw
# that vote until it has reached the witness.
is_device_wanted() {
    for mark in "$root"/run/tuchanka-pair/own-vote-*; do
        [ -e "$mark" ] || continue
        timeout 5 corosync-quorumtool -s | grep '^Flags:' | grep -qv Qdevice || return 1
    done
    keys=$(timeout 5 corosync-cmapctl quorum. 2>/dev/null) || return 0
    echo "$keys" | grep -q '^quorum\.device\.model '
}

is_wanted() {
    [ "$(read_property "$1" LoadState)" = loaded ] || return 1
    if [ "$1" = corosync-qdevice.service ]; then
        is_device_wanted
        return
    fi
    # After SIGTERM, sbd disarms the watchdog and exits with status 0. After any other end, the node has to be reset.
    if [ "$1" = sbd.service ]; then
        [ "$(read_property "$1" ExecMainCode) $(read_property "$1" ExecMainStatus)" = '1 0' ] || return 1
    fi
    if [ "$(read_property "$1" ConditionTimestampMonotonic)" != 0 ]; then
        [ "$(read_property "$1" ConditionResult)" = yes ] || return 1
    fi
    [ "$(systemctl is-enabled "$1")" != enabled ] || return 0
    for user in $(read_property "$1" WantedBy); do
        case $user in *.service) ! systemctl is-active --quiet "$user" || return 0 ;; esac
    done
    return 1
}

# Each stop of a daemon restarts this script. A daemon that keeps crashing must not delay the other daemons.
is_replaced='' rounds=0 stopped_before=''
trap 'is_replaced=yes' TERM
while [ -z "$is_replaced" ] || [ $rounds -lt 2 ]; do
    [ $rounds = 0 ] || sleep 2
    case $(read_state "$stack") in inactive | failed) exit 0 ;; esac
    is_complete=yes stopped=''
    for unit; do
        state=$(read_state "$unit")
        if [ "$state" = active ] || ! is_wanted "$unit"; then continue; fi
        is_complete=''
        case $state in inactive | failed) stopped="$stopped $unit " ;; *) continue ;; esac
        case $stopped_before in *" $unit "*) ;; *) continue ;; esac
        [ "$(read_state "$stack")" = active ] || continue
        echo "$unit was stopped while $stack runs, and is started again"
        if [ "$unit" = sbd.service ]; then
            systemctl start --no-block --job-mode=fail corosync.service # sbd starts only as its requirement
        else
            # The requirements include sbd, which must not feed the watchdog again after it was killed.
            systemctl start --no-block --job-mode=ignore-requirements "$unit"
        fi
    done
    [ -z "$is_complete" ] || exit 0
    rounds=$((rounds + 1)) stopped_before=$stopped
done
