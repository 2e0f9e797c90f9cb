use strict;
use warnings;
use Table;

subject 'switchover.pl', 'Switchover', meta_notify_demote_uname => 'b', meta_notify_promote_uname => 'a';

sub kind { return ( meta_notify_type => $_[0], meta_notify_operation => $_[1] ) }
sub notify { return !!Switchover::handle_notification(), -e 'run/db.switchover' && Table::read_file('run/db.switchover') }
my %target = ( 'LastRecord::query_announced_record' => 'new', 'LastRecord::is_end_of_wal' => 1, before => sub { $INC{'last_record.pl'} = 1 } );
table \&notify => { %target, kind(qw(pre promote)), 'run/db.switchover' => 'before old' },
    [ 'the target notes the earlier record',  '= 1 before new, +run/db.last-segment, +run/db.switchover', kind(qw(pre demote)) ],
    [ 'the target has the new record',        '= 1 received, +run/db.switchover' ],
    [ 'an earlier record does not count',     '=, -run/db.switchover',              'LastRecord::query_announced_record' => 'old' ],
    [ 'the target lacks WAL',                 '=, -run/db.switchover',              'LastRecord::is_end_of_wal' => 0 ],
    [ 'a failover holds an election',         '=, -run/db.switchover',              meta_notify_stop_uname => 'b' ],
    [ 'a third node defers its election',     '= 1 no election, +run/db.switchover, +run/db.switchover.quiet', meta_on_node => 'c' ],
    [ 'no election leaves nothing to clear',  '= 1, -run/db.switchover',            kind(qw(post promote)), 'run/db.switchover' => 'no election' ];

table begin_action => { args => ['promote'], meta_notify_promote_uname => 'a', 'run/db.last-segment' => '', 'run/db.switchover' => 'received' },
    [ 'a target with all WAL needs no archive', '= 1, -run/db.switchover' ],
    [ 'any other promotion asks the archive',   '=, -run/db.last-segment, -run/db.switchover', 'run/db.switchover' => 'before old' ],
    [ 'a demotion ends both marks',             '=, -run/db.last-segment, -run/db.promoting, -run/db.switchover', args => ['demote'], 'run/db.promoting' => '' ];

table defer_election => { acts => 'pause', fork => 0 },
    [ 'the election is held later',       'pause, =' ],
    [ 'a promotion drops the election',   'pause, = 1', pause => sub { unlink 'run/db.switchover' } ],
    [ 'without a child it is held now',   '=',          fork  => undef ];

table can_skip_monitor => { 'run/db.switchover.quiet' => 1 },
    [ 'a standby skips its monitor', '= 1' ],
    [ 'a primary never does',        '= 0, -run/db.switchover.quiet', meta_role => 'Promoted' ],
    [ 'the pause ends',              '= 0, -run/db.switchover.quiet', 'run/db.switchover.quiet' => [ 1, 10 ] ];
