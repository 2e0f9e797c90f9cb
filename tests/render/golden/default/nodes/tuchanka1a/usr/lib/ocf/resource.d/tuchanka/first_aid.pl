node/agent/first_aid.pl, as it is
