node/agent/paf_shortcuts.pl, as it is
