# shellcheck shell=sh
# The data directory of a short-lived server. Any user can write to /var/tmp, so its name is random, and a directory
# that a killed run has left counts only if it is this user's own.

remove_trial_directory() {  # PROGRAMS DIRECTORY
    pid=$(head -n 1 "$2/postmaster.pid" 2> /dev/null) || true
    # After a reboot another process may have that number.
    if [ "$(readlink "/proc/$pid/cwd")" = "$(readlink -m "$2")" ]; then
        "$1/pg_ctl" stop -D "$2" -m immediate -s 2> /dev/null || true
    fi
    rm -rf "$2"
}

make_trial_directory() {  # PROGRAMS NAME: prints a new one, in the first place with 100 MiB of disk space
    home=~postgres
    places="/var/tmp /tmp $home"
    for place in $places; do
        find -H "$place" -maxdepth 1 -type d -user "$(id -u)" -name "$2.??????" 2> /dev/null |
            while IFS= read -r left; do remove_trial_directory "$1" "$left"; done
    done
    for place in $places; do
        if [ -w "$place" ] && [ "$(df --block-size=1M --output=avail "$place" | tail -n 1)" -ge 100 ]; then
            mktemp -d "$place/$2.XXXXXX"
            return
        fi
    done
    echo "none of $places has 100 MiB free for a trial" >&2
    return 1
}
