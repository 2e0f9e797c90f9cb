# shellcheck shell=sh
# Starts, follows or stops a supervisor, and prints its state. Only "start" needs Python. Run with sh -e.
# Arguments: the verb, the work's directory, the seconds to wait for its end, and the command that launches it.
verb=$1 work=$2 seconds=$3
shift 3
is_running_after() {
    [ -e "$work/running" ] || return 1
    flock --shared --wait "$1" --conflict-exit-code 9 "$work/running" true && return 1
    [ $? = 9 ] || exit 1
}
if [ "$verb" = start ]; then
    umask 077
    mkdir -p "$work"
    { flock 9; is_running_after 0 || { rm -f "$work/state"; "$@"; }; } 9>> "$work/starting"
elif [ "$verb" = stop ] && is_running_after 0; then
    kill "$(sed -n 's/^pid=//p' "$work/state")" || true  # it may have ended meanwhile
    ! is_running_after "$seconds" || { echo "error: the work in $work does not stop" >&2; exit 1; }
fi
if is_running_after "$seconds"; then echo running=1; else echo running=0; fi
cat "$work/state" 2> /dev/null || true  # the start of an interrupted command may remove the file at any moment
