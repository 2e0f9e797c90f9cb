stacks/pacemaker/helpers/first_aid.pl, as it is
