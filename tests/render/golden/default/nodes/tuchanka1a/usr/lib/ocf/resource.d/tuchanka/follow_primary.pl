stacks/pacemaker/helpers/follow_primary.pl, as it is
