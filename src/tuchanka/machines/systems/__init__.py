"""What differs between operating systems: package names, paths, units, installation and upgrade."""
