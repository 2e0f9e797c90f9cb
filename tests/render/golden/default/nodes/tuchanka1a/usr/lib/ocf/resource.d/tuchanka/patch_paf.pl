node/agent/patch_paf.pl, as it is
