stacks/pacemaker/helpers/identity.pl, as it is
