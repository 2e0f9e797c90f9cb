# shellcheck shell=bash
# Opens ports in a running firewalld, now and permanently. There is no reload, which would drop other programs' rules.
# Arguments: "add", or "only", which also removes this script's earlier rules; the deployment's name; the machine's
# addresses; and NETWORK,PROTOCOL,PORT for each opening. A rule that the owner has made is never removed.
systemctl is-active --quiet firewalld || exit 0
verb=$1 record=/var/lib/tuchanka/firewall-$2
addresses=$3
shift 3
mkdir -p "${record%/*}"
touch "$record"

# A line is a zone and a rule. The zone of a source takes precedence over the zone of the interface.
# With two networks, each source may arrive at either interface.
usual=
for address in $addresses; do
    card=$(ip -4 -oneline address show to "$address" | awk '{ print $2; exit }')
    [ "${card:-lo}" != lo ] || verb=add  # the link is down, so its zone is unknown
    zone=$(firewall-cmd --get-zone-of-interface="$card" 2> /dev/null) || zone=$(firewall-cmd --get-default-zone)
    [ "$usual" = " $zone" ] || usual+=" $zone"
done
declare -A zones
wanted=
for opening; do
    IFS=, read -r network protocol port <<< "$opening"
    [ -n "${zones[$network]}" ] || zones[$network]=$(firewall-cmd --get-zone-of-source="$network" 2> /dev/null) ||
        zones[$network]=$usual
    if [[ $network == *:* ]]; then family=ipv6; else family=ipv4; fi
    for zone in ${zones[$network]}; do
        wanted+="$zone rule family=\"$family\" source address=\"$network\" "
        wanted+="port port=\"$port\" protocol=\"$protocol\" accept"$'\n'
    done
done

change() {  # arguments: add or remove, and lines
    mapfile -t options < <(sed -n "s/^$zone /--$1-rich-rule=/p" <<< "$2")
    [ "${#options[@]}" != 0 ] || return 0
    firewall-cmd --zone="$zone" "${options[@]}"
    firewall-cmd --zone="$zone" --permanent "${options[@]}"
}
# shellcheck disable=SC2013 # a zone is one word
for zone in $(cut -d ' ' -f 1 "$record" - <<< "$wanted" | sort -u); do
    present=$(firewall-cmd --zone="$zone" --permanent --list-rich-rules)
    present="$zone ${present//$'\n'/$'\n'$zone }"
    new=$(grep "^$zone " <<< "$wanted" | grep -vxF "$present") || true
    [ -z "$new" ] || echo "$new" >> "$record"
    change add "$new"
    [ "$verb" = add ] || change remove "$(grep -vxF "$wanted" "$record" | grep -xF "$present")"
done
if [ "$verb" = only ]; then
    grep -xF "$wanted" "$record" | sort -u > "$record.new"
    mv "$record.new" "$record"
fi
