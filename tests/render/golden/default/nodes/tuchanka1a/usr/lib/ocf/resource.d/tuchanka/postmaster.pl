node/agent/postmaster.pl, as it is
