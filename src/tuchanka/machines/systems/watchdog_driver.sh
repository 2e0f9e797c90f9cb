# shellcheck shell=sh
# Notes the kernel module behind /dev/watchdog, or loads the noted module if the device is missing. Ubuntu blacklists
# all watchdog drivers, and /etc/modules-load.d obeys that. The optional argument stands before every path, for tests.
note=$1/etc/tuchanka/watchdog-module device=$1/sys/class/watchdog/watchdog0
if [ ! -e "$1/dev/watchdog" ]; then
    [ ! -s "$note" ] || modprobe "$(cat "$note")"
    exit
fi
# ipmi_watchdog has no entry in /sys/class/watchdog, and softdog has no device there.
for module in "$1/sys/module/ipmi_watchdog" "$device/device/driver/module" "$1/sys/module/softdog"; do
    [ -e "$module" ] || continue
    basename "$(readlink -f "$module")" > "$note.new"
    sync -d "$note.new"
    mv "$note.new" "$note"
    sync "${note%/*}"
    break
done
