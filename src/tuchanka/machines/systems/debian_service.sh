# shellcheck shell=sh disable=SC2154
# Makes the server with the configuration in $own start at boot. Variables: own, unit.
echo auto | runuser -u postgres -- tee "$own/start.conf" > /dev/null
# Enabling postgresql.service would start the owner's other servers, too.
systemctl is-enabled --quiet postgresql.service || systemctl enable --quiet "$unit"
