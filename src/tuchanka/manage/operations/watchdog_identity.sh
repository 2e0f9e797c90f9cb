#!/bin/sh
# Shows what /dev/watchdog is, and what holds it, as lines of "KEY VALUE". It never opens the device: that would arm it.
# Argument: the root directory, for tests.
root=${1-}
[ -e "$root/dev/watchdog" ] || exit 0

# /dev/watchdog is watchdog0, unless a driver outside the kernel's watchdog core, such as IPMI's, was loaded first.
class=$root/sys/class/watchdog/watchdog0
if [ -e "$class/identity" ]; then
    echo "identity $(cat "$class/identity")"
    echo "hardware $(readlink "$class/device/driver")"
    echo "shortest $(cat "$class/min_timeout" 2> /dev/null)"
    ! grep -qx iTCO_wdt "$class/identity" || echo "shortest 3" # that driver publishes no minimum
elif [ ! -e "$class" ] && [ -d "$root/sys/module/ipmi_watchdog" ]; then
    echo "identity IPMI"
    echo "hardware $(cat "$root/sys/module/ipmi_watchdog/parameters/action")"
else
    echo "identity unknown"
fi
echo "hardware $(cut -d . -f 1,2 "$root/proc/sys/kernel/osrelease")"
for file in sys_vendor product_name product_version product_uuid board_name board_serial bios_version; do
    [ ! -r "$root/sys/class/dmi/id/$file" ] || echo "hardware $(cat "$root/sys/class/dmi/id/$file")"
done
serial=$root/proc/device-tree/serial-number
[ ! -r "$serial" ] || echo "hardware $(tr -d '\0' < "$serial")"

find "$root"/proc/[0-9]*/fd -maxdepth 1 \( -lname "$root/dev/watchdog" -o -lname "$root/dev/watchdog0" \) 2> /dev/null |
    while read -r descriptor; do
        echo "holder $(cat "${descriptor%/fd/*}/comm")"
    done

# The files, not the running manager: they decide at the next boot. The last line of each setting wins.
systemd-analyze ${root:+"--root=$root"} cat-config systemd/system.conf 2> /dev/null |
    sed -n 's/^[[:space:]]*\(RuntimeWatchdogSec\|WatchdogDevice\)[[:space:]]*=[[:space:]]*/\1 /p'
tr ' ' '\n' < "$root/proc/cmdline" |
    sed -n 's/^systemd\.watchdog[-_]sec=/RuntimeWatchdogSec /p; s/^systemd\.watchdog[-_]device=/WatchdogDevice /p'
