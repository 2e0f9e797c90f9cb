node/agent/election.pl, as it is
