#!/bin/sh
# Holds a standby back. Arguments: "link ADDRESS RATE" limits what PostgreSQL sends to the address until the next boot;
# "stall ADDRESS" drops all of that for some seconds; "replay" slows this node's replay down for some seconds.
# shellcheck disable=SC2016 # the later shell expands it
later() { systemd-run --quiet --collect --expand-environment=no sh -c "$1"; }
case $1 in
link)
    device=$(ip -o route get "$2" | sed 's/.* dev \([^ ]*\).*/\1/')
    tc qdisc show dev "$device" | grep -q htb && exit
    tc qdisc add dev "$device" root handle 1: htb default 1
    tc class add dev "$device" parent 1: classid 1:1 htb rate 10gbit quantum 60000
    tc class add dev "$device" parent 1: classid 1:2 htb rate "$3" quantum 60000
    tc filter add dev "$device" parent 1: protocol ip u32 match ip dst "$2" match ip sport 5432 0xffff flowid 1:2
    ;;
stall)
    nft "table inet stall { chain out { type filter hook output priority 0; ip daddr $2 tcp sport 5432 drop; }; }"
    later 'sleep 5; nft delete table inet stall'
    ;;
replay)
    later 'for _ in $(seq 10); do pkill -STOP -f ": [s]tartup"; sleep 0.5; pkill -CONT -f ": [s]tartup"; sleep 0.01; done'
    ;;
esac
