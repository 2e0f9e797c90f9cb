node/agent/received_wal.pl, as it is
