node/agent/last_record.pl, as it is
