node/agent/wal_slots.pl, as it is
