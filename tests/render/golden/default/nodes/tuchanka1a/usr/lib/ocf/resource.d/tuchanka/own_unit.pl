node/agent/own_unit.pl, as it is
