node/agent/supervision.pl, as it is
