stacks/pacemaker/helpers/patch_paf.pl, as it is
