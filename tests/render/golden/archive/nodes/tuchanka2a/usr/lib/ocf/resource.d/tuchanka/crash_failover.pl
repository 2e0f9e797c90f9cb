node/agent/crash_failover.pl, as it is
