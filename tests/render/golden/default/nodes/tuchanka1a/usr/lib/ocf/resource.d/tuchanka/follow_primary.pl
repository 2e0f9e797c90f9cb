node/agent/follow_primary.pl, as it is
