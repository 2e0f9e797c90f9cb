stacks/pacemaker/helpers/paf_shortcuts.pl, as it is
