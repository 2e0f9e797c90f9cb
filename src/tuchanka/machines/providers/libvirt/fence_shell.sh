#!/bin/sh
# What fence_virsh gets instead of a shell on the lab's host: it can list the machines, and query or stop one of them.
# Arguments: libvirt's socket, and what precedes the machine's name in the name of the login.
# The agent takes an answer that has neither a state nor "error:" for "off", so every failure says "error:".
socket=$1 machine=${USER#"$2"}
ask() {
    LC_ALL=C virsh --connect "qemu+unix:///system?socket=$socket" "$@" < /dev/null || echo "error: virsh has failed"
}
while printf '[EXPECT]# ' && read -r line; do
    case $line in
        "") ;;
        quit) exit ;;
        "virsh list --all") ask list --all ;;
        "virsh domstate $machine") ask domstate "$machine" ;;
        "virsh destroy $machine") ask destroy "$machine" ;;
        *) echo "error: this login can only query and stop $machine" ;;
    esac
done
