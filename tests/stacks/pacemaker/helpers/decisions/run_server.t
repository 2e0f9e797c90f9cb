use strict;
use warnings;
use Table;

subject 'run_server.pl', 'RunServer';

table list_variables => { './file' => "# A=0\nB='x y'\nC=\n" },
    [ 'the files follow the unit', '= A 1 2 B 3 B x y C', args => [qq{Environment="A=1 2"\nEnvironment=B=3\nEnvironmentFiles=file (ignore_errors=yes)\n}] ],
    [ 'a missing file is skipped', '=',                   args => ["Environment=\nEnvironmentFiles=none (ignore_errors=yes)\n"] ];

table run => { args => [qw(nobody pg_ctl)], acts => 'system()', output => "LimitCORE=infinity\nLimitCORESoft=0\n" },
    [ 'a server gets limits and groups', 'system(prlimit * --core=0:unlimited * --core=0:), exec(*setpriv * --init-groups pg_ctl)' ],
    [ 'it also starts without systemd',  'exec(*pg_ctl)', output => '' ];
