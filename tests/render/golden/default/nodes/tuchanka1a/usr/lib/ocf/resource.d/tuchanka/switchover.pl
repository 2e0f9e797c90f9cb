node/agent/switchover.pl, as it is
