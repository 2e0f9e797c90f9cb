#!/bin/bash
# /var/tmp is too small for a data directory, and no program can be run from there or from /tmp.
echo 'tmpfs /var/tmp tmpfs size=8M,mode=1777,noexec,nosuid,nodev 0 0' >> /etc/fstab
mount /var/tmp
mountpoint --quiet /tmp || mount -t tmpfs -o mode=1777 tmpfs /tmp
mount -o remount,noexec /tmp
