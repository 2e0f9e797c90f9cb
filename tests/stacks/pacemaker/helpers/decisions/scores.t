use strict;
use warnings;
use Table;

subject 'scores.pl', 'Scores', log_warning => undef, acts => 'set_score()';

sub rank { my %scores = Scores::rank_nodes( [ map { [split] } @_ ], 100, qw(a b c) ); return @scores{ sort keys %scores } }
table \&rank => {},
    [ 'the first standby is the best',      '= 1001 990 1000',   args => [ 'c streaming 0',    'b catchup 100' ] ],
    [ 'too much lag negates a score',       '= 1001 -990 1000',  args => [ 'c streaming 0',    'b streaming 101' ] ],
    [ 'other clients take no rank',         '= 1001 1000 -1000', args => [ 'feed streaming 0', 'a streaming 0', 'b streaming 0' ] ],
    [ 'a base backup is no standby',        '= 1001 -1 1000',    args => [ 'b backup 0',       'c streaming 0' ] ],
    [ 'the best stream of a node counts',   '= 1001 1000 -1000', args => [ 'b streaming 0',    'b startup 0' ] ];

sub cib { return sprintf '<nodes>' . '<node uname="%s"><nvpair name="master-db" value="%s"/></node>' x 2 . '</nodes>', a => $_[0], b => $_[1] }
sub stored { return ( './cib' => cib(@_), output => [ cib(@_), $_[2] // 'a b' ] ) }
my @gone = ( 'Server::ask' => list( [] ) );
table update => { TUCHANKA_CIB => 'cib', 'Server::ask' => list( [ [qw(b streaming 0)] ] ), 'run/db.scores' => '', stored( 1001, 1000 ) },
    [ 'unchanged scores need no process',   '=', acts => 'output' ],
    [ 'Pacemaker is asked once a minute',   'output, output, =', acts => 'output set_score', 'run/db.scores' => [ '', 60 ] ],
    [ 'and while a standby is missing',     'output, output, =', acts => 'output set_score', @gone, stored( 1001, -1000 ) ],
    [ 'a lost standby loses its score',     'set_score(b -1000), =', @gone ],
    [ 'and gets it back if it connects now', 'set_score(b -1000), set_score(b 1000), =', 'Server::ask' => [ list( [] ), list( [ [qw(b streaming 0)] ] ) ] ],
    [ 'other collations are the last choice', 'set_score(b 1), =', args => [ 0, 'b' ] ],
    [ 'an offline node keeps its score',    '=', @gone, stored( 1001, 1000, 'a' ) ],
    [ 'no answer changes nothing',          '=', 'Server::ask' => undef, stored( 1, 1 ) ],
    [ 'a low primary rises first',          'set_score(a 1001), set_score(b 1000), =', stored( 1,    -1 ) ],
    [ 'a high primary falls last',          'set_score(b 1000), set_score(a 1001), =', stored( 9000, 1001 ) ];

table offer_former_primary => {},
    [ 'a former primary offers itself',     'set_score(a 1), =', stored( '', -1000 ) ],
    [ 'not beside another candidate',       '=', stored( '', 0 ) ],
    [ 'not without an answer',              '=' ];

my $both  = "runtime.members.1.x\nruntime.members.2.x\n";
my %alone = ( args => [qw(1 a 2 b)], COROSYNC_PID => 'run/corosync.pid', output => [ "runtime.members.1.x\n", '' ], acts => 'system()' );
my $waits = 'system(*--delete), = 1, +run/db.alone, says WARNING*';
table withdraw_if_alone => \%alone,
    [ 'a copy that starts alone has no score', $waits ],
    [ 'a member that only waits is missing',   $waits, output => [ $both, "tuchanka-waiting,9,2\n" ] ],
    [ 'a start with the others keeps it',      '= 0',  output => $both ],
    [ 'an agreed start keeps it',              '= 0',  'run/start-agreed' => '' ],
    [ 'an earlier agreement does not count',   $waits, 'run/start-agreed' => [ '', 60 ], 'run/corosync.pid' => '' ];

table end_wait => { %alone, 'run/db.alone' => "b\n", read_score => 0 },
    [ 'the copy goes on waiting',           '=' ],
    [ 'the others end the wait',            'system(*--update=1), = 1, -run/db.alone', output => $both ],
    [ 'a score from a primary ends it',     '= 1, -run/db.alone', read_score => -1000 ];
