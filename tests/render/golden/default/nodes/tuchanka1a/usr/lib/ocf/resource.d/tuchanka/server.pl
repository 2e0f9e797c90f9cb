stacks/pacemaker/helpers/server.pl, as it is
