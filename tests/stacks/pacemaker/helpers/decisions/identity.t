use strict;
use warnings;
use Table;

subject 'identity.pl', 'Identity';

my @foreign = ( 'identities/db' => "8\ndata\n" );
table check => { control(5), find_other_server => undef, find_postmaster => 0, is_port_taken => 0, args => ['start'], acts => 'kill()' },
    [ 'own data is started',                 '=',                       'identities/db' => "7\ndata\n" ],
    [ 'a start records nothing',             '=' ],
    [ 'a monitor records the identifier',    '=, +identities/db',       args => [ 'monitor', 1 ] ],
    [ 'other data is not started',           '= 1, says *not 8*',       @foreign ],
    [ 'other data is not promoted',          '= 4, says *not 8*',       @foreign, args => ['promote'] ],
    [ 'other data fails the monitor',        '= 4, says *not 8*',       @foreign, args => [ 'monitor', 1 ] ],
    [ 'other data may be demoted',           '=',                       @foreign, args => ['demote'] ],
    [ 'no data is left to PostgreSQL',       '=',                       @foreign, 'data/global/pg_control' => undef ],
    [ 'an upgrade has a new directory',      '=',                       'identities/db' => "8\nold\n" ],
    [ 'a port in use prevents a start',      '= 1, says *listens*',     is_port_taken => 1 ],
    [ 'another server prevents a start',     '= 1, says *another Post*', find_other_server => 'main' ],
    [ 'another server is not notified',      '= 0',                     find_other_server => 'main', args => ['notify'] ],
    [ 'another server is not probed',        '= 7',                     find_other_server => 'main', args => ['monitor'] ],
    [ 'only the own server is stopped',      'kill(INT 9), = 0',        find_other_server => 'main', args => ['stop'], find_postmaster => [ 9, 0 ] ];

table find_other_server => { is_same_directory => sub { $_[0] =~ /proc/ } },
    [ 'the lock file names another directory', '= main', 'run/.s.PGSQL.5432.lock' => "9\nmain\n" ],
    [ 'the lock file names the own directory', '=',      'run/.s.PGSQL.5432.lock' => "9\ndata\n" ];

table is_port_taken => {},
    [ 'a listener has the port',    '= 1', 'proc/net/tcp' => " 0: 00:1538 00:0000 0A\n" ],
    [ 'only a connection has it',   '= 0', 'proc/net/tcp' => " 0: 00:0016 00:0000 0A\n 1: 00:1538 00:0001 06\n" ];
