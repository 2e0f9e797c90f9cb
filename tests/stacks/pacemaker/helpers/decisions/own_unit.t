use strict;
use warnings;
use Table;

subject 'agent/own_unit.pl', 'OwnUnit';

my %outside = ( server_processes => list( 9, 10 ), is_outside => 1, fork => 0, move_server => '' );
table move_in_background => { %outside, args => [ 'run/failed', 0 ], acts => 'move_server pause system' },
    [ 'a child moves the server',       'move_server, exec(true)' ],
    [ 'the agent does not wait',        '=', fork => 77 ],
    [ 'a server in its unit stays',     '=', is_outside => 0 ],
    [ 'a failure is logged and marked', 'move_server, system, exec(true), +run/failed', move_server => 'denied' ],
    [ 'a failure is not repeated soon', '=', 'run/failed' => '' ],
    [ 'a start is awaited',             'pause, pause, move_server, exec(true)', args => [ 'run/failed', 1 ], server_processes => [ 0, 1 ] ];

table server_processes => { TUCHANKA_PROC => 'proc', 'data/postmaster.pid' => 9, 'proc/9/task/9/children' => '10 11' },
    [ 'the postmaster comes first',      '= 9 10 11', before => sub { symlink '../../data', 'proc/9/cwd' } ],
    [ 'another process has its number',  '=' ];
