#!/bin/sh
# Puts changed files of the role checks in force. The variables program and settings name their directories.
systemctl daemon-reload
for unit in $(systemctl list-units --plain --no-legend 'role-check@*' | cut -d ' ' -f 1); do
    instance=${unit#role-check@}
    [ -e "${settings:?}/${instance%.service}.json" ] || systemctl stop "$unit"
done
systemctl is-active --quiet pacemaker || exit 0
for file in "${settings:?}"/*.json; do
    [ -e "$file" ] || continue
    instance=$(basename "$file" .json)
    # A second process answers meanwhile, or the proxies would close the primary's sessions.
    spare=role-check-spare-$instance
    systemd-run --quiet --collect --unit="$spare" --service-type=notify --nice=-10 --property=RuntimeMaxSec=120 \
        /usr/bin/python3 -IB "${program:?}" "$file" || echo "the role check of $instance restarts without a spare" >&2
    systemctl restart "role-check@$instance"
    ! systemctl is-active --quiet "$spare" || systemctl stop "$spare"
done
