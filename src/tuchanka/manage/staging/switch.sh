# shellcheck shell=sh disable=SC2154
# Replaces the unit of a staging copy with "$file.new", and returns to the old copy if the new copy does not start.
# Variables: unit, file.
use() { mv "$1" "$file" && sync "$file" "${file%/*}" && systemctl daemon-reload && systemctl start "$unit"; }

rm -f "$file.old"
if [ -e "$file" ]; then
    cp "$file" "$file.old"
    systemctl stop "$unit"
fi
if ! use "$file.new"; then
    if [ -e "$file.old" ]; then use "$file.old" || echo "the old copy did not start either"; else rm "$file"; fi
    echo "error: the new copy did not start; see 'journalctl -u $unit'"
    exit 1
fi
rm -f "$file.old"
systemctl enable --quiet "$unit"
sync "${file%/*}/multi-user.target.wants"
