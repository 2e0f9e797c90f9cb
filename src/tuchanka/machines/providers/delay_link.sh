# shellcheck shell=sh
# Delays the packets that a machine receives by $1, such as "50ms". Without an argument it only removes the delay.
# Only the lab's link has an IPv4 address. Run with sh -e.
link=$(ip -oneline -4 address show scope global | awk '{ print $2; exit }')
if ip link show delayed > /dev/null 2>&1; then
    tc qdisc delete dev "$link" ingress 2> /dev/null || true
    ip link delete delayed
fi
[ $# != 0 ] || exit 0
ip link add delayed type ifb
ip link set delayed up
tc qdisc add dev delayed root netem delay "$1"
tc qdisc add dev "$link" ingress
tc filter add dev "$link" ingress matchall action mirred egress redirect dev delayed
