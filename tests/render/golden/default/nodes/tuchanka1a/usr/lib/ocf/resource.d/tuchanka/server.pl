node/agent/server.pl, as it is
