stacks/pacemaker/helpers/wal_slots.pl, as it is
