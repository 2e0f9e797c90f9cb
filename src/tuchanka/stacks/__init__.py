"""The high-availability stacks, Pacemaker and Patroni, with a package for each."""
