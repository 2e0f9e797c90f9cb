stacks/pacemaker/pair/pair.pl, as it is
