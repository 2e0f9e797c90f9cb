# shellcheck shell=sh
# Puts changed files of the pairs in force. An instance that is no longer a pair loses its keeper and its marks:
# they would be out of date when it becomes a pair again.
# Variables: program, settings, run and kept are the keepers' directories.
# shellcheck disable=SC2154
set -e
for mark in "$run"/*.preferred "$run"/*.conf "$run"/*/report "$kept"/*.data "$kept"/*.sole "$kept"/*.epoch "$kept"/*.watched; do
    name=${mark%/report}
    name=${name##*/}
    name=${name%.*}
    if [ -e "$mark" ] && [ ! -e "$settings/$name.json" ]; then
        systemctl stop "pair-keeper@$name.service" || [ ! -e "$run/$name/report" ]
        rm -f "$run/$name.conf" "$run/$name.preferred" "$kept/$name".*
        sync "$kept"
    fi
done
systemctl daemon-reload
for file in "$settings"/*.json; do
    name=${file##*/}
    if [ -e "$file" ] && systemctl is-active --quiet corosync; then
        python3 -IB "$program" "${name%.json}" restart
    fi
done
