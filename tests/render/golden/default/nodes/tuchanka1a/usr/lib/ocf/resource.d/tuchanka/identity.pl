node/agent/identity.pl, as it is
