services/archive/spool.pl, as it is
