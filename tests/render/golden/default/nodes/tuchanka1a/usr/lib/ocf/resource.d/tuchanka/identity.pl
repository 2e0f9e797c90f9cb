helpers/identity.pl, as it is
