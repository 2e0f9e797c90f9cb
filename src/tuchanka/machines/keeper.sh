# shellcheck shell=bash
# Runs on a machine for the lifetime of an SSH connection, and starts and kills its commands; see keeper.py.
# Arguments: the prefix of the connection's marks, and optionally the seconds to wait for a request.
# Variables: variable (the environment variable that holds a command's mark), ended (the directory of ended marks).
# shellcheck disable=SC2154 # the caller sets the variables
# shellcheck disable=SC2013 # the words are paths in /proc
end() {
    for _ in {1..10}; do
        found=$(grep -lsz "^$variable=$1\$" /proc/[0-9]*/environ)
        [ -n "$found" ] || return
        for process in $found; do
            process=${process%/environ}
            kill -KILL "${process#/proc/}"
        done
        sleep 0.05
    done
}
# A pipe takes each line of less than 4096 bytes as a whole.
send() {
    base64 -w 3000 | grep --line-buffered -H --label="$mark $1" '' >&3
    ((PIPESTATUS[0] == 0 && PIPESTATUS[1] <= 1))
}
give() { ((input == 0)) || printf %s "${data:0:input}" | base64 -d; }
run() {
    give | {
        (eval "${data:input}") 2>&4 >&5 3>&- 4>&- 5>&-
        echo "$mark status:$?" >&3
        while read -r _; do :; done # unread input is no failure of base64
    }
}
finish() {
    # The jobs have this shell's arguments, by which a lock knows that its holder lives.
    for job in $(jobs -pr); do kill -KILL -- "-$job"; done
    for process in $(grep -lsz "^$variable=$prefix\." /proc/[0-9]*/environ); do
        read -r name < "${process%environ}comm"
        [ "$name" != timeout ] || end "$(tr '\0' '\n' < "$process" | sed -n "s/^$variable=//p")"
    done
    rm -f "$ended/$prefix".*
}
prefix=$1
trap finish EXIT
exec 2>/dev/null 3>&1
LC_ALL=C
set -m -o pipefail # without job control, commands would ignore SIGINT
mkdir -p "$ended"
echo
while read -r ${2:+-t "$2"} verb mark size input; do
    # read takes a microsecond for each byte, and the timeout of uutils a tenth of a second.
    if ((size > 16384)); then
        data=$(timeout "${2:-0}" head -c "$size")
    else
        IFS= read -r ${2:+-t "$2"} -N "${size:-0}" data
    fi
    ((${#data} == size)) || break
    case $verb in
    run) { { run 4>&1 | send stderr; } 5>&1 | send stdout; echo "$mark done:$?"; } < /dev/null & ;;
    end)
        true > "$ended/$data"
        { end "$data"; echo "$mark done:0"; } < /dev/null &
        ;;
    ping) echo "$mark done:0" ;;
    esac
done
