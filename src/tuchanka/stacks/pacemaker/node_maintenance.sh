# shellcheck shell=sh
# The start of a script: keeps the node $1 in maintenance until the script ends. The attribute is transient, so losing
# the node still causes a failover. Variable: settle_s (how long to wait for Pacemaker). Run with sh -e.
# shellcheck disable=SC2154,SC2089,SC2090 # the caller sets the variable; the quotes belong to the XPath
maintenance="crm_attribute --node $1 --name maintenance --lifetime reboot"
in_cib="cibadmin --query --xpath //node_state[@uname='$1']//nvpair[@name='maintenance']"
set -f
trap '$maintenance --delete > /dev/null' EXIT
trap 'exit 1' TERM
$maintenance --update true
for _ in $(seq $((10 * settle_s))); do $in_cib > /dev/null 2>&1 && break; sleep 0.1; done
$in_cib > /dev/null
# Pacemaker cannot clear an expired failure in maintenance, but counts that action as pending.
settle_until=$(($(date +%s) + settle_s))
until pending=$(crm_resource --wait --timeout=10s 2>&1); do
    if echo "$pending" | grep -q _clear_failcount_ && ! echo "$pending" | grep 'Action [0-9]' | grep -qv _clear_failcount_; then
        break
    fi
    [ "$(date +%s)" -lt "$settle_until" ] || { echo "$pending" >&2 && exit 1; }
    sleep 1
done
