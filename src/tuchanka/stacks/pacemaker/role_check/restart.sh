#!/bin/sh
# Puts changed files of the role checks in force. The variable settings is the directory of their settings files.
systemctl daemon-reload
for unit in $(systemctl list-units --plain --no-legend 'role-check@*' | cut -d ' ' -f 1); do
    instance=${unit#role-check@}
    [ -e "${settings:?}/${instance%.service}.json" ] || systemctl stop "$unit"
done
systemctl is-active --quiet pacemaker || exit 0
for file in "${settings:?}"/*.json; do
    [ ! -e "$file" ] || systemctl restart "role-check@$(basename "$file" .json)"
done
