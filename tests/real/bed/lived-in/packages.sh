#!/bin/bash
# A package is held, another is half configured, and the owner's policy-rc.d forbids packages to start any daemon.
apt-mark hold openssh-server > /dev/null
printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d
chmod 755 /usr/sbin/policy-rc.d
package=$(mktemp -d)
mkdir -m 755 "$package/DEBIAN"
printf '%s\n' 'Package: owners-tool' 'Version: 1' 'Architecture: all' 'Maintainer: owner' 'Description: tool' \
    > "$package/DEBIAN/control"
dpkg-deb --build "$package" "$package.deb" > /dev/null
dpkg --unpack "$package.deb" > /dev/null
rm -r "$package" "$package.deb"
