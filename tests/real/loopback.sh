#!/bin/sh
# loopback.sh FOLDER NAME PORT: the first process of a server of loopback.py, in namespaces of its own.
set -eu
PATH=/usr/sbin:/usr/bin:/sbin:/bin
hostname "$2"
mount -t tmpfs -o mode=755 tmpfs /run
mkdir /run/sshd /run/own
mount --bind "$1" /run/own
for top in etc usr; do
    mkdir /run/$top.upper /run/$top.work
    mount -t overlay -o lowerdir=/$top,upperdir=/run/$top.upper,workdir=/run/$top.work overlay /$top
done
mount --bind /run/own/var-lib /var/lib
for top in /home /var/log; do mount -t tmpfs -o mode=755 tmpfs $top; done
for top in /tmp /dev/shm; do mount -t tmpfs -o size=32m tmpfs $top; done
cd /
echo "127.0.0.1 localhost $2" > /run/hosts
mount --bind /run/hosts /etc/hosts
id admin > /dev/null 2>&1 || useradd --no-user-group admin
usermod --home /home/admin --shell /bin/bash --password '*' admin
install -d -o admin /home/admin /home/admin/.ssh
install -o admin /run/own/user.pub /home/admin/.ssh/authorized_keys
echo 'admin ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/admin
rm -f /etc/ssh/sshd_config.d/*
printf '%s\n' 'Include /etc/ssh/sshd_config.d/*.conf' "ListenAddress 127.0.0.1:$3" 'HostKey /run/own/host' 'UsePAM yes' \
    'PasswordAuthentication no' 'KbdInteractiveAuthentication no' 'PidFile none' > /etc/ssh/sshd_config
# Without logind and the message of the day, a login takes milliseconds.
sed -i '/pam_motd\|pam_loginuid\|pam_systemd/d' /etc/pam.d/sshd /etc/pam.d/common-session
bash -e /run/own/setup
exec /usr/sbin/sshd -D -e
