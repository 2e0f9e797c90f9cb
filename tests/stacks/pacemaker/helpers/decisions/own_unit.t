use strict;
use warnings;
use Table;

subject 'own_unit.pl', 'OwnUnit';

my %outside = ( list_process_tree => list( 9, 10 ), is_outside => 1, fork => 0, move_server => '' );
table move_in_background => { %outside, args => [0], acts => 'move_server pause system' },
    [ 'a child moves the server',       'move_server, exit 0' ],
    [ 'the agent does not wait',        '=', fork => 77 ],
    [ 'a server in its unit stays',     '=', is_outside => 0 ],
    [ 'a failure is logged and marked', 'move_server, system, exit 0, +run/db.unit-failed', move_server => 'denied' ],
    [ 'a failure is not repeated soon', '=', 'run/db.unit-failed' => '' ],
    [ 'a start is awaited',             'pause, pause, move_server, exit 0', args => [1], list_process_tree => [ 0, 1 ] ];

table list_process_tree => { 'data/postmaster.pid' => 9, 'proc/9/task/9/children' => '10 11' },
    [ 'the postmaster comes first',      '= 9 10 11', readlink => sub { Cwd::abs_path('data') } ],
    [ 'another process has its number',  '=' ];
