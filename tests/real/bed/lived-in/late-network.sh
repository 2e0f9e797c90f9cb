#!/bin/bash
# The server gets its address some seconds into the boot, as with a bond or DHCP. Only units that are ordered after
# network-online.target wait for it.
sed -i '/^auto host0$/d' /etc/network/interfaces
cat > /etc/systemd/system/late-network.service << 'END'
[Unit]
After=networking.service
Before=network-online.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sleep 6
ExecStart=/sbin/ifup host0
[Install]
WantedBy=multi-user.target network-online.target
END
systemctl enable --quiet late-network
