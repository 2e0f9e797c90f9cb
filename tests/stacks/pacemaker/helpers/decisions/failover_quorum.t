use strict;
use warnings;
use Table;

subject 'failover_quorum.pl', 'FailoverQuorum', TUCHANKA_FOLLOWING => 'run/', 'data/pg_wal/000000020000000000000001' => '';

my $rule  = { method => 'FIRST', count => 1, standbys => [qw(c d b)] };
my %sites = ( a => 'x', b => 'x', c => 'y', d => 'y' );
my $names = qq{synchronous_standby_names = 'ANY 2 ("b", "c-1", "d")'\n};
my $full  = "# Every standby in postgresql.conf may confirm commits.\n";
my $short = qq{synchronous_standby_names = 'FIRST 1 ("c", "d")'\n};

table sub { my $read = FailoverQuorum::read_rule() or return; return @{$read}{qw(method count)}, @{ $read->{standbys} } } => {},
    [ 'the rule is that of postgresql.conf', '= ANY 2 b c-1 d', 'data/postgresql.conf' => "${names}include_if_exists 'run/db.standbys.conf'\n" ],
    [ 'without the include there is none',   '=',               'data/postgresql.conf' => $names ];

table choose_standbys => {},
    [ 'a neighbour is left out',             '= c d',   args => [ $rule, [qw(b c d)], %sites ] ],
    [ 'unless it is the only spare',         '= d b',   args => [ $rule, [qw(b d)],   %sites ] ],
    [ 'or sites do not matter',              '= c d b', args => [ $rule, [qw(b c d)] ] ],
    [ 'other WAL clients do not count',      '= b',     args => [ $rule, [qw(b backup)], %sites ] ],
    [ 'blocked commits take any standby',    '= c d b', args => [ $rule, [], %sites ] ];

table sub { @{ FailoverQuorum::list_streaming_nodes() } } => { 'Server::ask' => sub { [ ['b'], ['c'] ] }, output => 'a b' },
    [ 'a node outside Corosync is lost',     '= b' ],
    [ 'unless Pacemaker does not answer',    '= b c', output => '' ],
    [ 'a standby is about to stop',          '= c',   meta_notify_stop_uname => 'b', 'run/db.standbys.conf' => $full ];

my @is_short = ( 'run/db.standbys.conf' => $short );
table update_standbys => { args => [ $rule, %sites ], list_streaming_nodes => sub { [qw(b c d)] }, withdraw_record_everywhere => 1,
        wait_for_list => 50, read_attribute => '', send_value => 1, acts => 'withdraw_record_everywhere wait_for_list send_value()' },
    [ 'the record follows the list',         'withdraw_record_everywhere, wait_for_list, send_value(2;50;1;a;c;d a c d b), = 1, +run/db.standbys.conf' ],
    [ 'the list waits for the withdrawal',   'withdraw_record_everywhere, =', withdraw_record_everywhere => 0 ],
    [ 'a record is published once',          'wait_for_list, =', @is_short, read_attribute => '2,40,1,a,c,d' ],
    [ 'an overridden list has no record',    'wait_for_list, withdraw_record_everywhere, =', @is_short, read_attribute => '2,40,1,a,c,d', wait_for_list => undef ],
    [ 'the full list needs no record',       'withdraw_record_everywhere, =, +run/db.standbys.conf', @is_short, args => [$rule] ];

table reset_voters => { args => [$rule], @is_short, send_value => 1, find_postmaster => 9, acts => 'send_value() kill()' },
    [ 'a new primary has the full list',     'send_value(none a c d b), kill(HUP 9), =, +run/db.standbys.conf' ],
    [ 'the record must be withdrawn',        'send_value(*), = Pacemaker has not withdrawn*', send_value => 0 ];

table list_awaited_nodes => { args => [ $rule, [ 2, 50 ], qw(a b) ], read_attribute => '2,50,1,c,a,b' },
    [ 'one missing copy needs no record',    '=',     read_attribute => '', args => [ $rule, [ 2, 50 ], qw(a b d) ] ],
    [ 'two need a record',                   '= c d', read_attribute => '' ],
    [ 'which leaves one of them out',        '=' ],
    [ 'any copy may have the record',        '=',     read_attribute => [ 'none', '2,50,1,c,a,b' ] ],
    [ 'both were voters',                    '= c d', read_attribute => '2,50,1,c,a,d' ],
    [ 'earlier commits must have arrived',   '= c d', read_attribute => '2,51,1,c,a,b' ],
    [ 'another timeline has other voters',   '= c d', read_attribute => '1,50,1,c,a,b' ];

sub scores {
    my %scores = @_;
    my @nodes  = map { qq{<node uname="$_">} . ( $scores{$_} ? qq{<nvpair name="master-db" value="$scores{$_}"/>} : '' ) } sort keys %scores;
    return ( read_output => "<nodes>@nodes</nodes>" );
}
my $refuses = 'set_score(a -1), = acknowledged commits may exist only on b and c, +run/db.awaited';
table check_election => { list_awaited_nodes => list(qw(c b)), scores( a => 990, b => 1001 ), read_score => 990, acts => 'set_score()' },
    [ 'the copy refuses',                    $refuses ],
    [ 'also without an answer',              $refuses, read_output => '' ],
    [ 'a start has chosen the copy',         '=',      scores( a => 1000, b => 0 ) ],
    [ 'an administrator overrides',          '=',      read_score => 100_000 ];

table end_wait => { 'run/db.awaited' => "b c\n", meta_notify_start_uname => 'c', read_score => -1, acts => 'set_score()' },
    [ 'an awaited copy has started',         'set_score(a 1), =' ],
    [ 'its own restart changes nothing',     '=', meta_notify_start_uname => 'a' ],
    [ 'a start has chosen another copy',     '=', read_score => 0 ];
