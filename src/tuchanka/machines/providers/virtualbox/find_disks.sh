# shellcheck shell=sh
# Part of ../initrd.sh: sets $root and $seed to the disks at the second and fourth SATA port.
# shellcheck disable=SC2034,SC2086 # initrd.sh reads the variables; device names contain no spaces
busybox mkdir /sys && busybox mount -t sysfs sys /sys
at() {
    for disk in /sys/block/sd*; do
        case $(busybox readlink -f $disk) in */ata$1/*) echo /dev/${disk##*/} ;; esac
    done
}
tries=0
until [ -b "$(at 2)" ] && [ -b "$(at 4)" ]; do
    tries=$((tries + 1)); [ $tries -lt 100 ] || busybox reboot -f
    busybox sleep 0.1
done
root=$(at 2) seed=$(at 4)
busybox umount /sys
