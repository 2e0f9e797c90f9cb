node/archive/bounded.pl, as it is
