use strict;
use warnings;
use Table;

my $MARK = 'data.other-collation';
subject 'collation.pl', 'Collation', TUCHANKA_CIB => 'cib', 'data/PG_VERSION' => 17, log_warning => undef, acts => 'system() set_score()';

# The versions that the standby a and the node b have published, and the score of b.
sub cib {
    my $node = '<node uname="%s"><nvpair name="collation-db" value="%s"/><nvpair name="master-db" value="%s"/></node>';
    return './cib' => sprintf "<nodes>$node$node</nodes>", a => $_[0], 1000, b => $_[1], $_[2] // 1001;
}
sub answer { return 'Server::fetch_rows' => list( map { [ versions => $_ ] } @_ ) }
my @marked = ( "./$MARK" => '2.41' );

table update => { args => [ 0, 1 ], answer('2.41'), cib( '2.41', '' ) },
    [ 'the recorded versions need no process', '=', answer(''), cib( '', '' ) ],
    [ 'other versions are published and marked', "system(*--update=2.41), =, +$MARK", cib( '', '' ) ],
    [ 'but not marked without a stream',       '=', args => [ 0, 0 ] ],
    [ 'nor without a primary',                 '=', cib( '2.41', '', 1 ) ],
    [ 'the mark outlasts the primary',         '=', args => [ 0, 0 ], @marked ],
    [ 'and a silent server',                   '=', answer(), @marked ],
    [ "the primary's versions are harmless",   "= 1, -$MARK", cib( '2.41', '2.41' ), @marked ],
    [ 'a primary has no mark',                 "= 1, -$MARK", args => [ 1, 0 ], @marked ],
    [ 'accepted versions are withdrawn',       'system(*--delete), =', './data.accepted-collation' => '2.41' ],
    [ 'but not by a primary',                  '=', './data.accepted-collation' => '2.41', args => [ 1, 0 ] ],
    [ 'an earlier acceptance does not count',  "=, +$MARK", './data.accepted-collation' => '2.36' ],
    [ 'an old server is not asked',            '=', 'data/PG_VERSION' => 14 ];

table list_differing_nodes => {},
    [ 'other versions differ',                 '= b', cib( '',     '2.41' ) ],
    [ 'the same versions do not',              '=',   cib( '2.41', '2.41' ) ],
    [ 'nor do the recorded versions',          '=',   cib( '2.41', '' ) ];

table check_promotion => { @marked, cib( '2.41', '' ), acts => 'set_score()' },
    [ 'a marked copy gives up its score',      'set_score(a -1), = its collation version differs*', answer('2.41') ],
    [ 'unless its libraries were replaced',    "=, -$MARK", answer('') ];
