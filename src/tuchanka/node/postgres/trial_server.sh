# shellcheck shell=sh
# A short-lived server that no client reaches, and that archives nothing. Any user can write to /var/tmp, so the name of
# its data directory is random, and a directory that a killed run has left counts only if it is this user's own.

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

create_trial_server() {  # PROGRAMS NAME [NICENESS]: sets $trial and $options, and removes the server when the script ends
    programs=$1 trial=$(make_trial_directory "$1" "$2") || return
    trap 'remove_trial_directory "$programs" "$trial"' EXIT
    options="-c data_directory=$trial -c external_pid_file=$trial/pid -c unix_socket_directories=$trial"
    options="$options -c listen_addresses= -c archive_mode=off -c log_destination=stderr -c logging_collector=off"
    options="$options -c log_line_prefix= -c log_min_messages=warning -c lc_messages=C"
    nice -n "${3-0}" "$programs/initdb" -D "$trial" -A peer --no-sync > /dev/null
}

start_trial_server() {  # CONFIGURATION_DIRECTORY SECONDS: starts with little memory, and prints the log of a failure
    "$programs/pg_ctl" start -s -w -t "$2" -D "$1" -l "$trial/log" -o "$options -c shared_buffers=16MB -c huge_pages=off" ||
        { cat "$trial/log" 2> /dev/null; return 1; }
}
