stacks/pacemaker/helpers/own_unit.pl, as it is
