"""Machines as virtual machines of VirtualBox, run by an ordinary user. Experimental."""
