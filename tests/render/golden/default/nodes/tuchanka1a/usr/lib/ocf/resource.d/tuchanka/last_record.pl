stacks/pacemaker/helpers/last_record.pl, as it is
