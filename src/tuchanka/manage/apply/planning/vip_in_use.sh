# shellcheck shell=sh disable=SC2154
# Prints "answers" if the address $vip is in use, or "proxy MAC [ROUTER]" if a machine only answers ARP for it.
# A host that drops pings still answers ARP. A cloud may answer ARP for every address, as it does for the $peer.
# A machine that also answers for several $spare addresses uses proxy ARP.
ip neigh flush to "$vip"
answers() { timeout 3 ping -c 1 -W 1 "$1" > /dev/null; }
mac() { ip neigh show to "$1" | grep -o 'lladdr [^ ]*'; }
if answers "$vip"; then echo answers; exit; fi
owner=$(mac "$vip")
[ -n "$owner" ] && [ "$owner" != "$(answers "$peer"; mac "$peer")" ] || exit 0
routers=$(ip -4 route show | sed -n 's/.* via \([0-9.]*\).*/\1/p' | sort -u)
for address in $spare $routers; do answers "$address" & done; wait
shared=$(for address in $spare; do mac "$address"; done | grep -cxF "$owner")
[ "$shared" -ge 2 ] || { echo answers; exit; }
echo proxy "${owner#* }"
for address in $routers; do [ "$(mac "$address")" != "$owner" ] || echo "$address"; done
