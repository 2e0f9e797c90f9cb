node/agent/validation.pl, as it is
