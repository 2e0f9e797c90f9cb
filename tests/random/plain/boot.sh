#!/bin/sh
# The first process of a plain server, which ends with its input. Arguments: its directory, and its name.
set -e
cd "$1"
mount --all --fstab fstab
echo "$2" >root/proc/sys/kernel/hostname
cd root
pivot_root . mnt
exec chroot . sh -ec 'umount -l /mnt; mkdir -p /run/systemd/system /run/lock /run/tuchanka
    install -d -m 2775 -o postgres -g postgres /run/postgresql; echo ready; cat; exit'
