node/agent/pair.pl, as it is
