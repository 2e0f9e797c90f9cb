#!/bin/bash
# snapshot.sh STOCK TREE SCRIPT WORD…: copies a stock system to TREE, and runs SCRIPT there with the words as arguments.
# Run it in mount and PID namespaces of its own.
set -eu
stock=$1 tree=$2 script=$3 half=$2.half
shift 3
[ ! -d "$tree" ] || exit 0 # another process has made it meanwhile
rm -rf --one-file-system "$half"
cp -a --reflink=auto "$stock" "$half"
# Each server gets its own /etc/hosts.
cp --dereference /etc/hosts /etc/resolv.conf "$half/etc"
echo force-unsafe-io > "$half/etc/dpkg/dpkg.cfg.d/snapshot"
printf '#!/bin/sh\nexit 101\n' > "$half/usr/sbin/policy-rc.d"
chmod 755 "$half/usr/sbin/policy-rc.d"
mount -t proc proc "$half/proc"
env -i PATH=/usr/sbin:/usr/bin LANG=C.UTF-8 chroot "$half" sh -ec "$script" snapshot "$@" < /dev/null
umount "$half/proc"
rm "$half"/{etc/hosts,etc/resolv.conf,etc/dpkg/dpkg.cfg.d/snapshot,usr/sbin/policy-rc.d}
: > "$half/etc/machine-id"
sync --file-system "$half"
mv "$half" "$tree"
