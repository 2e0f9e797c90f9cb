use strict;
use warnings;
use Table;

subject 'agent/switchover.pl', 'Switchover', meta_notify_demote_uname => 'b', meta_notify_promote_uname => 'a', args => ['run/n'];

sub kind { return ( meta_notify_type => $_[0], meta_notify_operation => $_[1] ) }
sub notify { return !!Switchover::notify( 'run/n', './parts' ), -e 'run/n' && Table::read_file('run/n') }
my %target = ( 'LastRecord::query_told' => 'new', 'LastRecord::is_end_of_wal' => 1, map { ( "parts/$_.pl" => 1 ) } qw(server last_record) );
table \&notify => { %target, kind(qw(pre promote)), 'run/n' => 'before old' },
    [ 'the target notes the earlier record',  '= 1 before new, +run/n', kind(qw(pre demote)) ],
    [ 'the target has the new record',        '= 1 received, +run/n' ],
    [ 'an earlier record does not count',     '=, -run/n',              'LastRecord::query_told' => 'old' ],
    [ 'the target lacks WAL',                 '=, -run/n',              'LastRecord::is_end_of_wal' => 0 ],
    [ 'a failover holds an election',         '=, -run/n',              meta_notify_stop_uname => 'b' ],
    [ 'other notifications keep the note',    '= before old',           kind(qw(post demote)) ],
    [ 'a third node defers its election',     '= 1 no election, +run/n, +run/n.quiet', meta_on_node => 'c' ],
    [ 'no election leaves nothing to clear',  '= 1, -run/n',            kind(qw(post promote)), 'run/n' => 'no election' ];

table defer_election => { acts => 'pause', fork => 0 },
    [ 'the election is held later',       'pause, =' ],
    [ 'a promotion drops the election',   'pause, = 1', pause => sub { unlink 'run/n' } ],
    [ 'without a child it is held now',   '=',          fork  => undef ];

table skips_monitor => { 'run/n.quiet' => 1 },
    [ 'a standby skips its monitor', '= 1' ],
    [ 'a primary never does',        '= 0, -run/n.quiet', meta_role => 'Promoted' ],
    [ 'the pause ends',              '= 0, -run/n.quiet', 'run/n.quiet' => [ 1, 10 ] ];

table promote => { tuchanka_query => sub { push @{ $_[-1] }, ['t'] }, tuchanka_system => 0, tuchanka_is_done => [ 0, 0, 1 ] },
    [ 'the promotion is awaited', '= 0, +run/n' ],
    [ 'the server refuses',       '= 1, says *refused*', tuchanka_query   => 0 ],
    [ 'the server ends',          '= 1, says *ended*',   tuchanka_is_done => [ 0, 1 ] ];
