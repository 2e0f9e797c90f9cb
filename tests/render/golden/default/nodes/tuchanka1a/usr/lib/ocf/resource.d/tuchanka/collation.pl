node/agent/collation.pl, as it is
