#!/bin/sh
# Makes vip-manager agree with its file: starts, restarts or stops it. Safe to repeat.
# Arguments: the file, the kept copy of the replaced file, and the units of vip-manager and Patroni.
# The functions name_card and release come before this text.
file=$1 replaced=$2 unit=$3 patroni=$4
export SYSTEMCTL_SKIP_SYSV=1
if [ ! -e "$file" ]; then
    [ -e "$replaced" ] || exit 0
    # shellcheck disable=SC1090
    . "$replaced"
    systemctl disable --quiet --now "$unit"
    release "$VIP_IP" # vip-manager leaves the address where it is
    exit
fi
# shellcheck disable=SC1090
. "$file"
[ -n "${VIP_INTERFACE-}" ] || name_card "$VIP_IP/$VIP_NETMASK" "$file"
systemctl is-active --quiet "$unit" "$patroni" || exit 0
# vip-manager gives up the address at its start, until its endpoint answers.
if [ "$VIP_DCS_TYPE" = patroni ]; then
    # shellcheck disable=SC2016
    SSL_CERT_FILE=${SSL_CERT_FILE-} timeout 60 sh -c 'until python3 -ISBc "$1" "$0/liveness" 2> /dev/null; do sleep 0.3; done' \
        "$VIP_DCS_ENDPOINTS" 'import sys, urllib.request as web; web.urlopen(sys.argv[1])'
fi
systemctl enable --quiet "$unit"
systemctl restart "$unit"
