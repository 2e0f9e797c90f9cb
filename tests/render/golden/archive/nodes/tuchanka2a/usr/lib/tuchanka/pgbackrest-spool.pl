node/archive/spool.pl, as it is
