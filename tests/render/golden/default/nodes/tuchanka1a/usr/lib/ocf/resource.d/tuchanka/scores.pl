node/agent/scores.pl, as it is
