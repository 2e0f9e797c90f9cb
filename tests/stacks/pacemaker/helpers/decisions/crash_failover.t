use strict;
use warnings;
use Table;

my ( $END, $NOTE ) = ( 1 << 30, 'run/db.crash-failover' );
subject 'crash_failover.pl', 'CrashFailover', control(4), 'run/db.permit' => '', is_recovering => 1, find_newest_timeline => 1;

# The keeper's answers. A standby is described by how far its received and its replayed WAL are behind.
sub keeper { return 'Pair::ask' => [ map { ref $_ ? join ' ', 'b', 1, $END - $_->[0], $END - $_->[1], $_->[2] // () : $_ } @_ ] }
sub wal    { return 'Server::read_wal' => [ map { { verdict => $_[0], end => $_ } } @_[ 1 .. $#_ ] ] }
sub slot   { return "data/pg_replslot/$_[0]/state" => pack 'x80 L', $_[1] }
sub stays  { return "log_warning(*; because its standby $_[0]), =" }
my $moves = "set_score(b 9000), log_warning(*takes over), =, +$NOTE";
my @heals = ( TUCHANKA_REJOIN => 'rejoin', 'rejoin/wanted' => '' );

table consider => { wal( end => $END ), keeper( [ 0, 0 ] ), read_score => 1000, TUCHANKA_REJOIN => 'none', acts => 'set_score() log_warning()' },
    [ 'a standby with all WAL takes over',  $moves ],
    [ 'after it has replayed the tail',     $moves, keeper( [ 64, 64 ], 'yes', [ 64, 64 ], [ 64, 0 ] ) ],
    [ 'but not if that replay stalls',      stays('lacks WAL'), keeper( [ 64, 64 ], 'yes', [ 64, 64 ] ) ],
    [ 'or if the tail does not arrive',     stays('lacks WAL'), keeper( [ 64, 72 ], 'no' ), wal( end => $END, $END - 72 ), @heals ],
    [ 'a long tail goes in parts',          $moves, keeper( [ 5 << 20, 5 << 20 ], ('yes') x 3, [ 0, 0 ] ) ],
    [ 'each of which has to arrive',        stays('lacks WAL'), keeper( [ 5 << 20, 5 << 20 ], 'yes', 'yes', 'no', [ 1 << 20, 1 << 20 ] ) ],
    [ 'unless the archive has brought it',  $moves, keeper( [ 5 << 20, 5 << 20 ], 'no', [ 5 << 20, 5 << 20 ], [ 64, 64 ], 'yes', [ 0, 0 ] ) ],
    [ 'before the recovery ends',           stays('lacks WAL'), keeper( [ 5 << 20, 5 << 20 ], ('yes') x 3, [ 0, 0 ] ), is_recovering => [ 1, 1, 0, 1 ] ],
    [ 'a short replay stays',               '=', control( 4, $END - ( 100 << 20 ) ) ],
    [ 'and so does damaged WAL',            '=', wal( broken => $END ) ],
    [ 'and the sole copy',                  '=', 'pair_kept/db.sole' => '' ],
    [ 'and a server that does not recover', '=', is_recovering => 0 ],
    [ 'or has recovered meanwhile',         '=', is_recovering => [ 1, 0 ] ],
    [ "Pacemaker's action goes first",      '=', 'run/db.permit' => undef ],
    [ 'a silent keeper is no standby',      stays('is not ready'), keeper('') ],
    [ 'nor is one without a score',         stays('is not ready'), read_score => -1 ],
    [ 'or of another timeline',             stays('is not ready'), find_newest_timeline => 2 ],
    [ 'a lagging standby is no faster',     stays('is behind'), keeper( [ 0, $END / 2 ] ) ],
    [ 'no logical slot is given up',        stays('lacks the logical slot feed'), slot( feed => 5 ) ],
    [ 'a synchronised slot is no obstacle', $moves, slot( feed => 5 ), keeper( [ 0, 0, 'feed' ] ) ],
    [ 'nor is a physical slot or a file',   $moves, slot( copy => 0 ), 'data/pg_replslot/mark' => '' ];

sub note { CrashFailover::consider(); return CrashFailover::read_note() }
table \&note => { wal( end => $END ), read_score => 1000 },
    [ 'the fork is before an unfinished record', "= 100 $END 1 " . ( $END + 64 ) . ", +$NOTE", keeper( [ -64, 0 ] ) ];

my $MARK = 'run/db.diverged';
table end_recovery => { $NOTE => '100 800 1 900', list_server_processes => 9, acts => 'kill() Server::read_wal' },
    [ 'the killed copy is marked unread',  "kill(KILL 9), = 800 1 900, +$MARK, -$NOTE" ],
    [ 'a recovered server stops as usual', '=', control( 6, 900 ) ],
    [ 'the sole copy has no successor',    '=', 'pair_kept/db.sole' => '' ],
    [ 'an old note is void',               '=', $NOTE => [ '100 800 1 900', 60 ] ],
    [ 'a client may just have committed',  'kill(KILL 9), =', read_control => [ { checkpoint => 100 }, { checkpoint => 900 } ] ];

table clear_mark => { args => [ 800, 1 ], $MARK => '1 900', 'Postmaster::kill_all' => 1, acts => 'Postmaster::kill_all Server::read_wal' },
    [ 'WAL that ends at the fork can follow', "*kill_all, *read_wal, = 1, -$MARK", wal( end => 800 ) ],
    [ 'a later record needs a rewind',        '*, *, = 0', wal( end => 880 ) ],
    [ 'and so may records after damage',      '*, *, = 0', wal( broken => 800 ) ],
    [ 'and unread WAL',                       '*, *, = 0', wal( unknown => undef ) ],
    [ 'a process that stays may still write', '*kill_all, = 0', wal( end => 800 ), 'Postmaster::kill_all' => 0 ];
