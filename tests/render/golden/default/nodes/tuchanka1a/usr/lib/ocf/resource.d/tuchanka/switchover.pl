stacks/pacemaker/helpers/switchover.pl, as it is
