#!/bin/sh
# Asks Pacemaker's scheduler where it would place the resources. The cluster is not contacted.
# The first line of the input is a CIB's configuration. Each further line has, separated by tabs, a name, the nodes to
# lose one at a time, and a status section. The output has, for each outcome, the last action on each resource.
PATH=$PATH:/usr/sbin
command -v crm_simulate > /dev/null || exit 0
work=$(mktemp -d) && cd "$work" || exit 0
trap 'rm -r "$work"' EXIT
trap exit TERM
export CIB_shadow_dir="$work"

# settle FROM TO OPTION...: the second transition does what has waited for the first.
settle() {
    from=$1 to=$2
    shift 2
    crm_simulate --quiet --simulate --xml-file "$from" --save-output half "$@" > /dev/null < /dev/null &&
        crm_simulate --quiet --simulate --xml-file half --save-output "$to" > /dev/null < /dev/null
}

show() {
    echo "outcome $2"
    sed -n -e 's/.*<node_state .*uname="\([^"]*\)".*/node \1/p' \
        -e 's/.*<lrm_rsc_op id="\([^":]*\)[:0-9]*_last_0".* operation="\([a-z_]*\)".*/\2 \1/p' "$1"
}

read -r configuration
while IFS=$(printf '\t') read -r name losses status; do
    printf '<cib validate-with="none" admin_epoch="0" epoch="1" num_updates="0" have-quorum="1">%s%s</cib>\n' \
        "$configuration" "$status" > cold
    settle cold running || exit
    show running "$name"
    for node in $losses; do
        settle running after --node-fail "$node" || exit
        show after "$name $node"
    done
done
echo complete
