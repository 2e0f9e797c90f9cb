# shellcheck shell=sh disable=SC2154
# The restore_command of a recovery: gets exactly the WAL segments that lead to the recovery's target.
# Arguments: the file's name, and where to put the file. Variables: stanza, timeline (the one to follow), newest (the
# highest timeline number in use), outage_s, segments (pairs of the first and the last name on each timeline),
# repositories (a line with the command prefix of each), floor_bytes (the disk space that must stay free), and
# no_space (the message for less space).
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

abort() { echo "FATAL:  $name can't be fetched: $1" >&2; exit $fatal; }
read_clock() { cut -d . -f 1 /proc/uptime; }
[ $(($(stat -f -c '%a * %S' .))) -ge "$floor_bytes" ] || abort "$no_space"

# The repository that has answered last is asked first, so a lost repository costs its timeout only once.
[ ! -e "$0.last" ] || repositories=$(echo "$repositories" | cat "$0.last" - | awk '!seen[$0]++')
deadline=
while :; do
    causes='' is_final=yes
    while read -r prefix; do
        eval "set -- $prefix"
        # Without --pg1-path, pgBackRest would compare the archive with the live instance's control file.
        said=$("$@" pgbackrest --stanza="$stanza" --pg1-path="$PWD" archive-get "$name" "$destination" 2>&1 < /dev/null)
        case $?:$said in
            0:*) [ -z "$causes" ] || echo "$prefix" > "$0.last"; exit 0 ;;
            1:*) said="the archive no longer has that segment" ;;
            *"unable to get"*"cipher header "* | *"unable to get"*"unable to flush"*) ;;
            *"unable to get"*"zst error"* | *"unable to get"*"eof in compressed data"*) ;;
            *) is_final= ;;
        esac
        causes="${causes:+$causes; }$(echo "$said" | sed -E 's/^.*(ERROR|WARN): *(\[[0-9]*\]: *)?//' | tr -s ' \n' ' ')"
    done << END
$repositories
END
    case $is_final:$name in
        yes:*.history) rm -f "$destination"; exit $absent ;;
        yes:*) break ;;
    esac
    [ "$(read_clock)" -lt "${deadline:=$(($(read_clock) + outage_s))}" ] || break
    sleep 1
done
abort "$causes"
