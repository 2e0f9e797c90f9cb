#!/bin/busybox sh
# The init of a virtual machine's initial RAM disk; make_initrd substitutes $load, $find and $seeded.
# The machine's own tar unpacks the seed, because it knows the users by name.
# shellcheck shell=dash disable=SC2086,SC2154 # $find sets $root and $seed to device names
export PATH=/bin
busybox mkdir /dev /new 2>/dev/null
busybox mount -t devtmpfs dev /dev
$load
$find
busybox mount -t ext4 -o noatime $root /new || busybox reboot -f
if [ ! -e /new$seeded ]; then
    busybox chroot /new /bin/tar --extract --no-overwrite-dir --directory=/ --file=- < $seed &&
        : > /new$seeded
fi
busybox mount --move /dev /new/dev
exec busybox switch_root /new /sbin/init "$@"
