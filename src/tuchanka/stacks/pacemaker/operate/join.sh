#!/bin/sh -e
# Starts Corosync, and the units in the arguments as soon as the node has met another node. It waits for about 90 s.
# If the caller was killed, a later command may start or stop the stack meanwhile, and that command prevails.
! systemctl is-active --quiet pacemaker || exit 0
systemctl start corosync
tries=400
until corosync-quorumtool -s | grep -Eq '^Nodes: +([2-9]|1[0-9])'; do
    ! systemctl is-active --quiet pacemaker || exit 0
    [ $((tries -= 1)) != 0 ] || systemctl stop corosync
    if ! systemctl is-active --quiet corosync; then
        echo "Corosync has not reached another node; check UDP port 5405 between the nodes" >&2
        exit 1
    fi
    sleep 0.2
done
systemctl start "$@" || { sleep 1 && systemctl start "$@"; } # corosync-qdevice can give up on its first heuristics
