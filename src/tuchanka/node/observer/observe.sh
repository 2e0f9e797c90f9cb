# shellcheck shell=sh disable=SC2154
# The observer of a $machine that is no node. It keeps the output of the program $check in the file $report, and
# appends the machine's boots and each lasting problem to the event $log.
directory=${log%/*}

record() {   # the kind and the text of an event
    text=$(printf '%.600s' "$2" | tr -cd '[:print:]' | sed 's/[\\"]/\\&/g')
    [ -z "$(find "$log" -size +1024k 2> /dev/null)" ] || mv "$log" "$log.1"
    printf '\n{"time": %s, "node": "%s", "kind": "%s", "machine": "%s", "instance": "", "text": "%s", "number": %s}' \
        "$(date +%s.%3N)" "$machine" "$1" "$machine" "$text" "$(date +%s%3N)" >> "$log"
    sync "$log" "$directory"
}

boot=$(cat /proc/sys/kernel/random/boot_id)
[ ! -e "$directory/boot" ] || [ "$(cat "$directory/boot")" = "$boot" ] || record booted "$machine has booted"
echo "$boot" > "$directory/boot" && sync "$directory/boot"

before='' recorded=''
while :; do
    "$check" > "$report.new" && mv "$report.new" "$report"
    problems=$(awk '/^@@/ { inside = $0 == "@@services"; next } inside && NF { printf "%s%s", n++ ? "; " : "", $0 }' "$report")
    present=$(echo "$problems" | tr -d 0-9)
    if [ "$present" = "$before" ] && [ "$present" != "$recorded" ]; then
        record finding "${problems:-the services have no problem any more}"
        recorded=$present
    fi
    before=$present
    # A quiet machine is checked shortly before the monitors look, which they do at multiples of their interval.
    if [ -n "$present$recorded" ]; then sleep "$alert_s"; else sleep $((quiet_s - ($(date +%s) + 15) % quiet_s)); fi
done
