# shellcheck shell=sh disable=SC2154
# Records the free space of the $directories, and the pending security updates, in the directory $kept.
# $find_updates prints those packages. That is slow, so it runs only after a change of the $package_state.
mkdir -p "$kept" && cd "$kept" && exec 9> lock && flock -n 9 || exit 0
now=$(date +%s)
if [ -z "$(find disks -mmin -4 ! -newermt now 2> /dev/null)" ]; then
    # Samples of the last two hours are kept, then one in an hour for a week.
    {
        [ ! -e disks ] || cat disks
        # shellcheck disable=SC2086 # a list of patterns
        timeout 5 df --block-size=1M --output=avail,target $directories 2> /dev/null | sed "1d; s/^ */disk $now /"
    } | awk -v now="$now" '$1 == "disk" && $2 <= now && now - $2 <= 7 * 86400 &&
        !seen[now - $2 < 7200 ? $2 : int($2 / 3600), $4]++' > disks.new && mv disks.new disks
fi
[ -n "$find_updates" ] || exit 0
# shellcheck disable=SC2086 # a list of patterns
state="packages $(stat --format=%Y $package_state 2> /dev/null | cksum)"
if [ "$state" != "$(head -n 1 updates 2> /dev/null)" ]; then
    if names=$(LC_ALL=C timeout 20 sh -ec "$find_updates" 2> /dev/null); then
        echo "$state"
        echo "$names" | grep -E "^($excluded)" | sort -u | sed 's/^/update /'
    else
        echo 'updates-unknown'
    fi > updates.new && mv updates.new updates
fi
