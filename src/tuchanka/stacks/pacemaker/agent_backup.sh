# shellcheck shell=sh
# The start of a script that replaces the agent's files, which do not work in a mixture of versions. If the script fails
# or the node loses power, the earlier files return before Pacemaker uses them. Follows node_maintenance.sh, if at all.
# Variables: agent_files (separated by spaces), backup (an archive), record (of hashes), drop_in (of pacemaker.service).
# shellcheck disable=SC2154,SC2086 # the caller sets the variables
roll_back="tar -xPf $backup && { [ ! -e $record ] || cat $backup.record >> $record; } && sync -f ${agent_files%% *} $backup"
forget="rm -f $drop_in $backup $backup.record && sync ${drop_in%/*}"
if [ -e "${agent_files%% *}" ]; then
    mkdir -p "${backup%/*}" "${drop_in%/*}"
    if [ ! -e "$drop_in" ]; then
        tar -cPf "$backup" --ignore-failed-read --warning=no-failed-read $agent_files
        grep -sF "$(printf '  %s\n' $agent_files)" "$record" > "$backup.record" || true
    fi
    sync "$backup" "$backup.record" "${backup%/*}"
    printf "[Service]\nExecStartPre=-/bin/sh -c '%s'\n" "$roll_back && $forget" > "$drop_in"
    sync "$drop_in" "${drop_in%/*}"
    trap '{ [ $? = 0 ] || eval "$roll_back"; } && eval "$forget" && systemctl daemon-reload || true
        ${maintenance-:} --delete > /dev/null' EXIT
fi
