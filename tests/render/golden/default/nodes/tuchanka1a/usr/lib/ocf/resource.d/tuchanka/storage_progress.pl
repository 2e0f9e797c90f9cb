stacks/pacemaker/helpers/storage_progress.pl, as it is
