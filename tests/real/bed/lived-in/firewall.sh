#!/bin/bash
# The owner has an nftables ruleset, which begins with "flush ruleset" like Debian's example. IPv6 is disabled.
cat > /etc/nftables.conf << 'END'
flush ruleset
table inet filter {
    chain input { type filter hook input priority filter; tcp dport 23 drop; }
}
END
systemctl enable --quiet --now nftables
printf 'net.ipv6.conf.%s.disable_ipv6 = 1\n' all default lo > /etc/sysctl.d/no-ipv6.conf
sysctl --quiet --load /etc/sysctl.d/no-ipv6.conf
