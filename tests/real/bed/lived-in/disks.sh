#!/bin/bash
# Disks for data and WAL at /srv/pgdata and /srv/pgwal, with lost+found. They appear late in a boot, which doesn't wait
# for them. /data is a link to the first. Bind mounts stand for the disks, because a container has no block devices.
cat > /etc/systemd/system/slow-disks.service << 'END'
[Unit]
DefaultDependencies=no
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sleep 8
END
for disk in pgdata pgwal; do
    mkdir -p "/srv/$disk" "/var/disks/$disk"
    mkdir -m 700 "/var/disks/$disk/lost+found"
    echo "/var/disks/$disk /srv/$disk none bind,nofail,x-systemd.requires=slow-disks.service 0 0" >> /etc/fstab
    mount "/srv/$disk"
done
ln -s /srv/pgdata /data
