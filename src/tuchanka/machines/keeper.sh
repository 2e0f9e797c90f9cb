# shellcheck shell=bash
# Runs on a machine for the lifetime of an SSH connection, and kills the commands whose marks it reads.
# Arguments: the prefix of the connection's marks; under bash also the seconds to wait for a line. Without that second
# argument the script must run under sh.
# Variables: variable (the environment variable that holds a command's mark), ended (the directory of ended marks).
# shellcheck disable=SC2154 # the caller sets the variables
# shellcheck disable=SC2013 # the words are paths in /proc
end() {
    for _ in 1 2 3 4 5 6 7 8 9 10; do
        found=$(grep -lsz "^$variable=$1\$" /proc/[0-9]*/environ)
        [ -n "$found" ] || return
        for process in $found; do
            process=${process%/environ}
            kill -KILL "${process#/proc/}"
        done
        sleep 0.05
    done
}
exec 2>/dev/null
mkdir -p "$ended"
while read -r ${2:+-t "$2"} mark; do
    [ -n "$mark" ] || continue
    true > "$ended/$mark"
    end "$mark"
    echo "$mark"
done
for process in $(grep -lsz "^$variable=$1\." /proc/[0-9]*/environ); do
    read -r name < "${process%environ}comm"
    [ "$name" != timeout ] || end "$(tr '\0' '\n' < "$process" | sed -n "s/^$variable=//p")"
done
rm -f "$ended/$1".*
