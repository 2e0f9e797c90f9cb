#!/bin/sh
# Prints lines with sizes in bytes: the total and the available memory; the limit of memory, if any; and the file system
# of each argument, after 0 if its device does not rotate, and otherwise 1.
set -eu

awk '/^Mem(Total|Available):/ { printf "%.0f\n", $2 * 1024 }' /proc/meminfo | xargs
# A container has the host's /proc/meminfo, and a limit in its control group.
{
    cat /sys/fs/cgroup/memory.max || sed -n 's/^hierarchical_memory_limit //p' /sys/fs/cgroup/memory/memory.stat || true
} 2> /dev/null | xargs

for path; do
    # For a directory that is yet to be made, the nearest directory above it counts.
    at=$(readlink -m "$path")
    until [ -e "$at/" ]; do at=${at%/*}; done
    device=$(df --output=source "$at/" | tail -n 1)
    rotates=$(lsblk --noheadings --nodeps --raw --output ROTA "$device" 2> /dev/null) || rotates=1
    echo "${rotates:-1} $(df --block-size=1 --output=size,fstype,source,target "$at/" | tail -n 1)"
done
