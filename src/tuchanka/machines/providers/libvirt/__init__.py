"""Virtual machines of QEMU, kept by a libvirtd of the lab's own in the lab's network namespace."""
