# shellcheck shell=sh
# The start of a script that installs packages: it sets $apt, and finishes what a killed run left half configured.
# Until the script ends, the packages neither stop nor start services that match $patterns (a case pattern); see
# invoke-rc.d(8). The administrator's own policy still applies.
# shellcheck disable=SC2154 # the caller sets the variables
policy=/usr/sbin/policy-rc.d
[ ! -e "$policy" ] || grep -q tuchanka "$policy" || mv "$policy" "$policy.owners"
trap 'rm -f "$policy"; [ ! -e "$policy.owners" ] || mv "$policy.owners" "$policy"' EXIT
# shellcheck disable=SC2016 # the text of another script
printf '%s\n' '#!/bin/sh' 'for word; do case $word in '"$patterns"') exit 101 ;; esac; done' \
    '[ ! -x "$0.owners" ] || exec "$0.owners" "$@"' '# by tuchanka' > "$policy"
chmod 755 "$policy"
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
apt="apt-get --yes -o DPkg::Lock::Timeout=600 -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold"
# While another apt runs, its packages look half configured: "check" waits for its end.
[ -z "$(dpkg --audit)" ] || $apt check > /dev/null 2>&1 || true
[ -z "$(dpkg --audit)" ] || dpkg --force-confdef --force-confold --configure -a
