node/agent/failover_quorum.pl, as it is
