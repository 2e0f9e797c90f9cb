# shellcheck shell=sh disable=SC2154
# Moves aside the modules that a program had for itself, unless it still runs on them. For sh -e.
# Variables: home, and replaced (a bundle may have been edited by hand).

# A process of the shared package holds a lock; a process of a bundle holds none.
is_running_bundle() {
    for pid in $(pgrep -f "python3[^ ]* (-[A-Z]+ )*$1( |\$)"); do
        grep -qs FLOCK "/proc/$pid"/fdinfo/* || return 0
    done
    return 1
}

for bundle in "$home"/*/tuchanka; do
    program=${bundle%/*}
    grep -qs run_program "$program/__main__.py" || continue
    ! is_running_bundle "$program" || { sleep 1 && ! is_running_bundle "$program"; } || continue
    cp -r --parents "$bundle" "$replaced"
    rm -r "$bundle"
done
