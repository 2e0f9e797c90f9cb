node/agent/read_wal.pl, as it is
