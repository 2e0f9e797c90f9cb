#!/bin/sh
# copy_logs.sh MACHINE_FOLDER LAB_CGROUP: copies a container's /var/log here, and writes its journal as text.
# Nothing runs in the container, which may hang or be off.
set -u
PATH=$PATH:/usr/sbin:/sbin
trap 'rm -f root.img' EXIT
trap 'exit 143' TERM
leader=$(sed -n 's/.*"what": "booted".*"leader": \([0-9]*\).*/\1/p' "$1/supervisor.log" | tail -n 1)
if grep -qsF "/$2/" "/proc/${leader:-none}/cgroup"; then
    cp -r "/proc/$leader/root/var/log" .
else
    cp --sparse=always "$1/upper/root.img" .
    e2fsck -p -E journal_only root.img
    debugfs -R 'rdump upper/var/log .' root.img
fi
journalctl --directory log/journal --merge --output short-iso-precise >journal.log && rm -r log/journal
