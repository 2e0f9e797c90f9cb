"""The long tests: the record of their runs, their shards, and the command that runs a shard."""
