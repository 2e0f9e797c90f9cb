# shellcheck shell=sh disable=SC2154
# The restore_command of a recovery: gets exactly the WAL segments that lead to the recovery's target.
# Arguments: the file's name, and where to put the file. Variables: stanza, timeline (the one to follow), newest (the
# highest timeline number in use), outage_s, and segments (pairs of the first and the last name on each timeline).
#
# PostgreSQL takes the status 1 for the end of the WAL, or goes on with an abandoned timeline's segment of the same
# number. A failed fetch is therefore repeated, and in the end gives a status above 125, which aborts the recovery.
name=$1 destination=$PWD/$2 absent=1 fatal=126

is_planned() {
    echo "$segments" | LC_ALL=C awk -v name="x$name" '"x" $1 <= name && name <= "x" $2 { found = 1 } END { exit !found }'
}

case $name in
    *.history)
        number=$((0x${name%.history}))
        [ "$number" -le "$newest" ] || exit $absent
        # PostgreSQL only tests whether these exist, to number its new timeline. The archive may lack some of them.
        [ "$number" -le "$timeline" ] || exec touch "$destination"
        ;;
    *) is_planned || exit $absent ;;
esac

read_clock() { cut -d . -f 1 /proc/uptime; }
deadline=
while :; do
    said=$(pgbackrest --stanza="$stanza" archive-get "$name" "$destination" 2>&1)
    case $?:$name in
        0:*) exit 0 ;;
        1:*.history) exit $absent ;;
        1:*) said="the archive no longer has that segment" && break ;;
    esac
    [ "$(read_clock)" -lt "${deadline:=$(($(read_clock) + outage_s))}" ] || break
    sleep 1
done
echo "FATAL:  $name can't be fetched: $(echo "$said" | tr '\n' ' ' | sed 's/.*ERROR: *\(\[[0-9]*\]: *\)\{0,1\}//')" >&2
exit $fatal
