use strict;
use warnings;
use Table;

subject 'agent/server.pl', 'main', tuchanka_warn => undef;

my @recurring = ( meta_interval => 1000 );
my $auto      = 'data/postgresql.auto.conf';
sub messages { return ( tuchanka_read => [ ( map { ( pack( 'a N', $_, 3 + length ), substr $_, 1 ) } @_ ), undef ] ) }
sub read_answer { my $rows = tuchanka_answer( undef, \my $code ); return $rows ? 'rows' : 'none', $code }
table \&read_answer => {},
    [ 'an error has its code',             '= none 53300', messages( "ESFATAL\0C53300\0", 'ZI' ) ],
    [ 'a notice is no error',              '= rows',       messages( "NC01000\0",         'ZI' ) ];

sub listen_as_server {
    socket our $server, 1, 1, 0 or die "socket: $!";
    return bind( $server, tuchanka_address('run/.s.PGSQL.5432') ) && listen $server, 5;
}
sub query { return tuchanka_query( '/proc/self/cwd/run', 5432, $_[0] // $ENV{OCF_RESKEY_system_user}, 'SELECT', {} ) }
sub refused { my ($code) = @_; return ( tuchanka_answer => [ sub { ${ $_[1] } = $code; undef }, list( [] ) ] ) }
table \&query => { before => \&listen_as_server, tuchanka_answer => list( [] ) },
    [ 'PAF passes a hash if it wants no rows', '= 1' ],
    [ 'a full server is asked as a standby',   '= 1', refused('53300') ],
    [ 'another refusal is final',              '= 0', refused('28000') ],
    [ 'no server listens',                     '= 0', before => undef ],
    [ 'the user does not exist',               '= 0', args => ['no such user'] ];

table tuchanka_ready => { args => ['monitor'], tuchanka_lacks_socket => 0, acts => 'pause' },
    [ 'a starting server is alive',        '= 0',        tuchanka_paf_ready => 1 ],
    [ 'a silent server is not',            '= 2',        tuchanka_paf_ready => 2 ],
    [ 'a removed socket is no failure',    '= 0',        tuchanka_paf_ready => 2, tuchanka_lacks_socket => 1 ],
    [ 'a promotion awaits crash recovery', 'pause, = 0', tuchanka_paf_ready => 1, tuchanka_state => [ 4, 5 ], args => ['promote'] ];

sub make_folder { chmod 0700, 'run'; tuchanka_make_socket_folder(); return sprintf '%o', ( stat $ENV{OCF_RESKEY_pghost} )[2] & 0777 }
table \&make_folder => { HA_RSCTMP => 'run' },
    [ 'a missing socket directory is made', '= 775', OCF_RESKEY_pghost => 'gone' ],
    [ 'an existing one is not changed',     '= 700' ];

sub read_role { my @rows; return tuchanka_role( 'data', \@rows ), map { @{$_} } @rows }
my @lost = messages('EMcould not open "/PostgreSQL.0"');
table \&read_role => { control(6), tuchanka_ask => sub { tuchanka_answer() }, messages('EMno entry'), @recurring },
    [ 'the files show a primary',          '= 0 f' ],
    [ 'the files show a standby',          '= 0 t', control(5) ],
    [ 'lost shared memory is a failure',   '= 1',   @lost ],
    [ 'but only for a recurring monitor',  '= 0 f', @lost, meta_interval => 0 ];

table tuchanka_follow_address => { args => [qw(a vip)] },
    [ 'a way to another host is removed',  "=, +$auto", $auto => "primary_conninfo = 'host=b application_name=a'\n" ],
    [ 'the way to the VIP stays',          '=',         $auto => "primary_conninfo = 'host=vip application_name=a'\n" ];

table tuchanka_ended => { args => [qw(data monitor)], 'data/postmaster.pid' => 9, tuchanka_processes => 0, control(4) },
    [ 'a probe finds a crashed server stopped', '= 7' ],
    [ 'a start removes the stale PID file',     '= 7, -data/postmaster.pid', args => [qw(data start)] ],
    [ 'a crash in recovery is a failure',       '= 9', @recurring ],
    [ 'PAF judges other crashes',               '=',   @recurring, control(6) ];

sub read_position { my %control = ( tl => 2, redo => @_ ); return tuchanka_position( 'data', \%control ), $control{tl} }
my @unasked = ( _get_last_received_lsn => undef, 'data/pg_wal/000000020000000000000002' => 'x' x 16 );
table \&read_position => { args => ['0/28'], _get_last_received_lsn => 5, tuchanka_says => 'invalid record at 0/40', acts => 'tuchanka_says()' },
    [ 'the WAL files show a newer timeline',  '= 5 3', 'data/pg_wal/000000030000000000000001' => '' ],
    [ 'older WAL files do not count',         '= 5 2', 'data/pg_wal/000000010000000000000001' => '' ],
    [ 'the WAL is read from the checkpoint',  '*--start 0/28*, = 64 2', @unasked ],
    [ 'or from the first file of a timeline', '*--start 0/20*, = 64 2', @unasked, args => ['0/8'] ];

sub ends { my ( $turns, $status ) = @_; return ( waitpid => [ (0) x $turns, sub { $? = $status << 8; 77 } ] ) }
sub action { return ( args => [ @_, 2 ] ) }
my %watched = ( tuchanka_replay_waits => 0, tuchanka_streams => 0, tuchanka_moved => sub { $_[2] }, tuchanka_raise_settings => 0, tuchanka_leave => 9 );
my $clears  = 'tuchanka_leave() tuchanka_clear_promotion tuchanka_clear_stop tuchanka_foreign_streams';
table tuchanka_see_through => { %watched, acts => $clears, action('promote'), ends( 8, 0 ), meta_timeout => 8000 },
    [ 'the child goes on with the action',  '=',      fork => 0 ],
    [ 'the parent passes on its status',    'exit 3', ends( 300, 3 ) ],
    [ 'a blocked replay is cleared',        'tuchanka_clear_promotion, exit 0', tuchanka_replay_waits => 1 ],
    [ 'a stop clears foreign WAL clients',  'tuchanka_foreign_streams, tuchanka_clear_stop, exit 0', action('stop') ],
    [ 'a standby that streams has started', 'tuchanka_leave(*streams*), exit 9', action('start'), tuchanka_streams => 1 ],
    [ 'no progress ends a promotion',       'tuchanka_leave(*nothing has moved*), exit 9', waitpid => 0, tuchanka_moved => 0 ],
    [ 'the timeout ends every action',      'tuchanka_leave(*not done after 5 s), exit 9', waitpid => 0 ],
    [ 'raised settings repeat a start',     'exec(*.t start)',       ends( 0, 1 ), tuchanka_raise_settings => 1, action('start') ],
    [ 'raised settings repeat a promotion', 'exec(sh *promote*)',    ends( 0, 1 ), tuchanka_raise_settings => 1 ];

table tuchanka_raise_settings => { args => [ { data => 'data' }, 0 ], $auto => '' },
    [ 'a lower setting is raised',          "= 1, +$auto", output => "max_connections = 10 is lower than on the primary: 20.\n" ],
    [ 'other messages change nothing',      '= 0',         output => "max_connections = 30 against 20\n" ];

table tuchanka_leave => { tuchanka_kill => undef, 'FirstAid::as_user' => 1, acts => 'FirstAid::as_user' },
    [ 'a recovering server has started',    '= 0',                               args => [qw(start 77 1 late)] ],
    [ 'a stuck start fails',                '= 1, says *late',                   args => [qw(start 77 0 late)] ],
    [ 'a stuck stop kills the server',      'FirstAid::as_user, = 0',            args => [qw(stop 77 0 late)] ],
    [ 'a stop fails if processes survive',  'FirstAid::as_user, = 1, says *late', args => [qw(stop 77 0 late)], 'FirstAid::as_user' => 0 ],
    [ 'a stuck demotion fails',             'FirstAid::as_user, = 1, says *late', args => [qw(demote 77 0 late)] ];

my @process = ( tuchanka_processes => '/proc/9' );
table tuchanka_streams => { @process, 'proc/9/cmdline' => 'postgres: walreceiver streaming' },
    [ 'a start gets three seconds',         '= 0', args => [ { data => 'data' }, 1 ] ],
    [ 'then streaming is enough',           '= 1', args => [ { data => 'data' }, 3 ] ];

sub look_at { return ( args => [ {}, { moved => 0, work => '1 0 0' }, @_ ] ) }
table tuchanka_moved => { tuchanka_work => '1 9000 0', look_at(2) },
    [ 'written bytes are progress',         '= 2' ],
    [ 'a wake-up is no progress',           '= 0', tuchanka_work => '1 10 1' ],
    [ 'progress is read once a second',     '= 0', look_at(0.5) ];

table tuchanka_work => { @process, 'proc/9/cmdline' => 'postgres: startup', 'proc/9/io' => "wchar: 5\n", 'proc/9/stat' => '9 (x) ' . '2 ' x 20 },
    [ 'the replay counts as work',          '= 1 5 4' ],
    [ 'a session does not',                 '= 1 0 0', 'proc/9/cmdline' => 'postgres: app idle' ],
    [ 'a process may end meanwhile',        '= 1 5 0', 'proc/9/stat' => undef ];

table tuchanka_kill => { args => [8], 'proc/8/task/8/children' => 9, readlink => [qw(/bin/pg_ctl /bin/postgres)], acts => 'kill()' },
    [ 'the action is killed without its server', 'kill(KILL 8), =' ];

table tuchanka_as_user => { args => [ sub { $> } ], OCF_RESKEY_system_user => 'nobody' },
    [ 'root acts as the user of the server', '= ' . ( $> || getpwnam 'nobody' ) ];

sub sync_file { open my $file, '>', $_[0] or die "$_[0]: $!"; print {$file} 'x'; my $done = tuchanka_sync( $file, 'run' ); close $file; return $done }
table \&sync_file => {}, [ 'a file is synced', '= 1, +run/x', args => ['run/x'] ], [ 'a full disk is a failure', '= 0', args => ['/dev/full'] ];

table tuchanka_strays => { control(6), tuchanka_ask => list( [ 2, 'host=vip' ] ), tuchanka_has_address => 0, output => "7|1|0/A|\noff\n" },
    [ 'a second primary is a stray',        '= 1' ],
    [ 'the promoted copy is none',          '= 0', meta_role => 'Promoted' ],
    [ 'the holder of the VIP is none',      '= 0', tuchanka_has_address => 1 ],
    [ 'the only primary is none',           '= 0', output => 'Connection refused' ],
    [ 'no answer means unknown',            '=',   output => 'timeout expired' ];

my $any = 'proc/sys/net/ipv4/ip_nonlocal_bind';
table tuchanka_has_address => { args => ['host=127.0.0.1'], 'proc/net/fib_trie' => '' },
    [ 'an address that can be bound is local',   '= 1', $any => 0 ],
    [ 'unless every address can be bound',       '= 0', $any => 1 ];

table tuchanka_replay_waits => { @process, 'proc/9/cmdline' => 'postgres: startup recovering' },
    [ 'a running replay is not disturbed',  '=',   args => [ {}, 0.5 ] ],
    [ 'after a second the server is asked', '= 1', args => [ {}, 2 ] ];

table tuchanka_clear_promotion => { args => [ {}, {} ], acts => 'tuchanka_warn' },
    [ 'ended queries are logged',           'tuchanka_warn, =', tuchanka_ask => list( [ 'Lock', 2 ] ) ],
    [ 'a first wait ends none',             '=',                tuchanka_ask => list( [ 'Lock', 0 ] ) ];

table tuchanka_foreign_streams => { tuchanka_ask => list( [ 8, 'b' ], [ 9, 'backup' ] ) },
    [ 'a standby is no foreign client',     '= 9', meta_notify_slave_uname => 'b' ],
    [ 'without the nodes none is foreign',  '=' ];

sub stop_at { return ( args => [ { data => 'data' }, { streams => [9], since => 0 }, @_ ] ) }
table tuchanka_clear_stop => { stop_at(1), control(1), tuchanka_title => 'postgres: walsender', acts => 'kill() tuchanka_warn' },
    [ 'a client that never confirms is ended', 'kill(TERM 9), tuchanka_warn, =' ],
    [ 'not before the shutdown checkpoint',    '=',             control(3) ],
    [ 'not before it has had time',            '=',             stop_at(0.1) ],
    [ 'no other process is ended',             'kill(TERM), =', tuchanka_title => 'sshd', kill => 0 ];

table tuchanka_note_successors => { args => ['run/db'], 'run/db.successors' => 'old' },
    [ 'streaming standbys are noted',       '= 1, +run/db.successors', tuchanka_ask => list( ['b'], ['asked'] ) ],
    [ 'no standby is no successor',         '= 1, -run/db.successors', tuchanka_ask => list( ['asked'] ) ],
    [ 'no answer changes nothing',          '=',                       tuchanka_ask => list() ];
