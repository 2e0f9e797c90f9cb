node/agent/storage_progress.pl, as it is
