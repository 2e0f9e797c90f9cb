"""The Pacemaker stack: all code that is specific to Pacemaker, Corosync, sbd and PAF."""
