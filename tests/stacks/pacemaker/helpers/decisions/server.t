use strict;
use warnings;
use Table;

subject 'server.pl', 'Server', log_warning => undef;

my @recurring = ( meta_interval => 1000 );
my $auto      = 'data/postgresql.auto.conf';
sub messages { return ( read_bytes => [ ( map { ( pack( 'a N', $_, 3 + length ), substr $_, 1 ) } @_ ), undef ] ) }
sub read_answer { my $rows = Server::read_rows( undef, \my $code ); return $rows ? 'rows' : 'none', $code }
table \&read_answer => {},
    [ 'an error has its code',             '= none 53300', messages( "ESFATAL\0C53300\0", 'ZI' ) ],
    [ 'a notice is no error',              '= rows',       messages( "NC01000\0",         'ZI' ) ];

sub listen_as_server {
    socket our $server, 1, 1, 0 or die "socket: $!";
    return bind( $server, Common::pack_address('run/.s.PGSQL.5432') ) && listen $server, 5;
}
sub query { return Server::run_query( 'SELECT', {} ) }
sub refused { my ($code) = @_; return ( read_rows => [ sub { ${ $_[1] } = $code; undef }, list( [] ) ] ) }
table \&query => { before => \&listen_as_server, OCF_RESKEY_pghost => '/proc/self/cwd/run', read_rows => list( [] ) },
    [ 'PAF passes a hash if it wants no rows', '= 1' ],
    [ 'a full server is asked as a standby',   '= 1', refused('53300') ],
    [ 'another refusal is final',              '= 0', refused('28000') ],
    [ 'no server listens',                     '= 0', before => undef ],
    [ 'the user does not exist',               '= 0', OCF_RESKEY_system_user => 'no such user' ];

sub query_twice { listen_as_server(); Server::keep_session() if @_; return query(), query() }
table \&query_twice => { OCF_RESKEY_pghost => '/proc/self/cwd/run', read_rows => list( [] ), acts => 'read_rows', args => ['keeps'] },
    [ 'a monitor logs in once',                'read_rows, ' x 3 . '= 1 1' ],
    [ 'an error ends its session',             'read_rows, ' x 4 . '= 0 1', read_rows => [ list( [] ), undef, list( [] ) ] ],
    [ 'another action logs in for each query', 'read_rows, ' x 4 . '= 1 1', args => [] ];

table check_alive => { args => ['monitor'], has_lost_socket => 0, acts => 'pause' },
    [ 'a starting server is alive',        '= 0',        'main::paf_pg_isready' => 1 ],
    [ 'a silent server is not',            '= 2',        'main::paf_pg_isready' => 2 ],
    [ 'a removed socket is no failure',    '= 0',        'main::paf_pg_isready' => 2, has_lost_socket => 1 ],
    [ 'a promotion awaits crash recovery', 'pause, = 0', 'main::paf_pg_isready' => 1, read_control => [ { state => 4 }, { state => 5 } ], args => ['promote'] ];

sub make_folder { chmod 0700, 'run'; Server::make_run_directories(); return sprintf '%o', ( stat $ENV{OCF_RESKEY_pghost} )[2] & 0777 }
table \&make_folder => { HA_RSCTMP => 'run' },
    [ 'a missing socket directory is made', '= 775', OCF_RESKEY_pghost => 'gone' ],
    [ 'an existing one is not changed',     '= 700' ];

sub read_role { my @rows; return Server::read_role( \@rows ), map { @{$_} } @rows }
my @lost = messages('EMcould not open "/PostgreSQL.0"');
table \&read_role => { control(6), fetch_rows => sub { Server::read_rows() }, messages('EMno entry'), @recurring },
    [ 'the files show a primary',          '= 0 f' ],
    [ 'the files show a standby',          '= 0 t', control(5) ],
    [ 'lost shared memory is a failure',   '= 1',   @lost ],
    [ 'but only for a recurring monitor',  '= 0 f', @lost, meta_interval => 0 ];

table remove_foreign_conninfo => { args => [qw(a vip)] },
    [ 'a way to another host is removed',  "=, +$auto", $auto => "primary_conninfo = 'host=b application_name=a'\n" ],
    [ 'the way to the VIP stays',          '=',         $auto => "primary_conninfo = 'host=vip application_name=a'\n" ];

table judge_stopped_server => { args => [qw(monitor)], 'data/postmaster.pid' => 9, list_server_processes => 0, control(4) },
    [ 'a probe finds a crashed server stopped', '= 7' ],
    [ 'a start removes the stale PID file',     '= 7, -data/postmaster.pid', args => [qw(start)] ],
    [ 'a crash in recovery is a failure',       '= 9', @recurring ],
    [ 'PAF judges a base backup',               '=',   @recurring, 'data/backup_label' => '' ],
    [ 'PAF judges other crashes',               '=',   @recurring, control(6) ];

sub read_position { my %control = ( tl => 2, redo => @_ ); return Server::find_position( \%control ), $control{tl} }
my @unasked = ( 'main::_get_last_received_lsn' => undef, 'data/pg_wal/000000020000000000000002' => 'x' x 16 );
table \&read_position => { args => ['0/28'], 'main::_get_last_received_lsn' => 5, run_program => 'invalid record at 0/40', acts => 'run_program()' },
    [ 'the WAL files show a newer timeline',  '= 5 3', 'data/pg_wal/000000030000000000000001' => '' ],
    [ 'older WAL files do not count',         '= 5 2', 'data/pg_wal/000000010000000000000001' => '' ],
    [ 'the WAL is read from the checkpoint',  '*--start 0/28*, = 64 2', @unasked ],
    [ 'or from the first file of a timeline', '*--start 0/20*, = 64 2', @unasked, args => ['0/8'] ];

sub ends { my ( $turns, $status ) = @_; return ( waitpid => [ (0) x $turns, sub { $? = $status << 8; 77 } ] ) }
sub action { return ( args => [ @_, 2, sub { 4 } ] ) }
my %watched = ( can_replay_be_blocked => 0, is_following => 0, find_last_progress => sub { $_[1] }, raise_settings => 0, abort_action => 9 );
my $clears  = 'abort_action() unblock_replay unblock_stop list_foreign_streams';
table supervise => { %watched, acts => $clears, action('promote'), ends( 8, 0 ), meta_timeout => 8000 },
    [ 'the child goes on with the action',  'exit 4', fork => 0 ],
    [ 'the parent passes on its status',    '= 3', ends( 300, 3 ) ],
    [ 'a blocked replay is cleared',        'unblock_replay, = 0', can_replay_be_blocked => 1 ],
    [ 'a stop clears foreign WAL clients',  'list_foreign_streams, unblock_stop, = 0', action('stop') ],
    [ 'a crash during a stop is a stop',    'list_foreign_streams, = 0', action('stop'), ends( 0, 1 ), 'FirstAid::run_as_user' => 1 ],
    [ 'unless a process survives',          'list_foreign_streams, = 1', action('stop'), ends( 0, 1 ), 'FirstAid::run_as_user' => 0 ],
    [ 'a crash is no demotion',             'list_foreign_streams, = 1', action('demote'), ends( 0, 1 ), 'FirstAid::run_as_user' => 1 ],
    [ 'a standby that streams has started', 'abort_action(*streams*), = 9', action('start'), is_following => 1 ],
    [ 'no progress ends a promotion',       'abort_action(*nothing has moved*), = 9', waitpid => 0, find_last_progress => 0 ],
    [ 'the timeout ends every action',      'abort_action(*not done after 5 s), = 9', waitpid => 0 ],
    [ 'raised settings repeat a start',     'exec(*.t start)',       ends( 0, 1 ), raise_settings => 1, action('start') ],
    [ 'raised settings repeat a promotion', 'exec(sh *promote*)',    ends( 0, 1 ), raise_settings => 1 ];

table raise_settings => { args => [0], $auto => '' },
    [ 'a lower setting is raised',          "= 1, +$auto", output => "max_connections = 10 is lower than on the primary: 20.\n" ],
    [ 'other messages change nothing',      '= 0',         output => "max_connections = 30 against 20\n" ];

table abort_action => { kill_action => undef, 'FirstAid::run_as_user' => 1, acts => 'FirstAid::run_as_user' },
    [ 'a recovering server has started',    '= 0',                               args => [qw(start 77 1 late)] ],
    [ 'a stuck start fails',                '= 1, says *late',                   args => [qw(start 77 0 late)] ],
    [ 'a stuck stop kills the server',      'FirstAid::run_as_user, = 0',            args => [qw(stop 77 0 late)] ],
    [ 'a stop fails if processes survive',  'FirstAid::run_as_user, = 1, says *late', args => [qw(stop 77 0 late)], 'FirstAid::run_as_user' => 0 ],
    [ 'a stuck demotion fails',             'FirstAid::run_as_user, = 1, says *late', args => [qw(demote 77 0 late)] ];

my @process = ( list_server_processes => 9 );
my %children = ( find_postmaster => 8, 'proc/8/task/8/children' => '9' );
table is_following => { %children, 'proc/9/cmdline' => 'postgres: walreceiver streaming' },
    [ 'a start gets three seconds',         '= 0', args => [ {}, 1 ] ],
    [ 'then streaming is enough',           '= 1', args => [ {}, 3 ] ];

table is_following => { %children, 'proc/9/cmdline' => 'postgres: startup', 'proc/9/stat' => '9 (x) S 8', control(5), args => [ { sleeps => 9 }, 1 ] },
    [ 'a standby waits for WAL',            '= 1' ],
    [ 'a ready server is left to PAF',      '= 0', 'data/postmaster.pid' => "8\nready   \n" ],
    [ 'one look may be chance',             '=', args => [ {}, 1 ] ],
    [ 'a replay is awaited',                '=', 'proc/9/stat'            => '9 (x) R 8' ],
    [ 'and so is a file from the archive',  '=', 'proc/9/task/9/children' => '10' ],
    [ 'and so is crash recovery',           '= 0', control(4) ];

table mark_standby => {},
    [ 'a standby is marked',                '= *, +data/tuchanka.standby', 'data/standby.signal' => '' ],
    [ 'a primary is not',                   '=' ];
table unmark_standby => {}, [ 'a promotion removes the mark', '= 1, -data/tuchanka.standby', 'data/tuchanka.standby' => '' ];

sub look_at { return ( args => [ { progressed_s => 0, work => '1 0 0' }, @_ ] ) }
table find_last_progress => { measure_work => '1 9000 0', look_at(2) },
    [ 'written bytes are progress',         '= 2' ],
    [ 'a wake-up is no progress',           '= 0', measure_work => '1 10 1' ],
    [ 'progress is read once a second',     '= 0', look_at(0.5) ];

table measure_work => { @process, 'proc/9/cmdline' => 'postgres: startup', 'proc/9/io' => "wchar: 5\n", 'proc/9/stat' => '9 (x) ' . '2 ' x 20 },
    [ 'the replay counts as work',          '= 1 5 4' ],
    [ 'a rejected login is not counted',    '= 0 0 0', 'proc/9/cmdline' => '/usr/bin/postgres -D data' ],
    [ 'a session does not',                 '= 1 0 0', 'proc/9/cmdline' => 'postgres: app idle' ],
    [ 'a process may end meanwhile',        '= 1 5 0', 'proc/9/stat' => undef ];

table kill_action => { args => [8], 'proc/8/task/8/children' => 9, readlink => [qw(/bin/pg_ctl /bin/postgres)], acts => 'kill()' },
    [ 'the action is killed without its server', 'kill(KILL 8), =' ];

table run_as_owner => { args => [ sub { $> } ], OCF_RESKEY_system_user => 'nobody' },
    [ 'root acts as the user of the server', '= ' . ( $> || getpwnam 'nobody' ) ];

sub sync_file { open my $file, '>', $_[0] or die "$_[0]: $!"; print {$file} 'x'; my $done = Server::sync_file( $file, 'run' ); close $file; return $done }
table \&sync_file => {}, [ 'a file is synced', '= 1, +run/x', args => ['run/x'] ], [ 'a full disk is a failure', '= 0', args => ['/dev/full'] ];

table is_second_primary => { control(6), fetch_rows => list( [ 2, 'host=vip' ] ), is_local_address => 0, output => "7|1|0/A|\noff\n" },
    [ 'a second primary is a stray',        '= 1' ],
    [ 'the promoted copy is none',          '= 0', meta_role => 'Promoted' ],
    [ 'the holder of the VIP is none',      '= 0', is_local_address => 1 ],
    [ 'the only primary is none',           '= 0', output => 'Connection refused' ],
    [ 'nor is a primary beside a standby',  '= 0', output => "7|1|0/A|\non\n" ],
    [ 'no answer means unknown',            '=',   output => 'timeout expired' ];

my $any = 'proc/sys/net/ipv4/ip_nonlocal_bind';
table is_local_address => { args => ['host=127.0.0.1'], 'proc/net/fib_trie' => '' },
    [ 'an address that can be bound is local',   '= 1', $any => 0 ],
    [ 'unless every address can be bound',       '= 0', $any => 1 ];

table can_replay_be_blocked => { @process, 'proc/9/cmdline' => 'postgres: startup recovering' },
    [ 'a running replay is not disturbed',  '=',   args => [ {}, 0.5 ] ],
    [ 'after a second the server is asked', '= 1', args => [ {}, 2 ] ];

table unblock_replay => { args => [ {} ], acts => 'log_warning' },
    [ 'ended queries are logged',           'log_warning, =', fetch_rows => list( [ 'Lock', 2 ] ) ],
    [ 'a first wait ends none',             '=',                fetch_rows => list( [ 'Lock', 0 ] ) ];

table list_foreign_streams => { fetch_rows => list( [ 8, 'b' ], [ 9, 'backup' ] ) },
    [ 'a standby is no foreign client',     '= 9', meta_notify_slave_uname => 'b' ],
    [ 'without the nodes none is foreign',  '=' ];

my $consumer = 'postgres: db: walsender feed shop 10.0.0.9(4711) START_REPLICATION';
sub stop_at { return ( args => [ { streams => [9], shut_down_s => 0 }, @_ ] ) }
table unblock_stop => { stop_at(1), control(1), read_title => 'postgres: walsender', acts => 'kill() log_warning' },
    [ 'a client that never confirms is ended', 'kill(TERM 9), log_warning, =' ],
    [ 'not before the shutdown checkpoint',    '=',             control(3) ],
    [ 'not before it has had time',            '=',             stop_at(0.1) ],
    [ 'a consumer is ended before the checkpoint', 'kill(TERM 9), log_warning, =', control(3), stop_at(2), read_title => $consumer ],
    [ 'but not at once',                       '=',             control(3), read_title => $consumer ],
    [ 'a physical client is not',              '=',             control(3), stop_at(2) ],
    [ 'a client that stays is signalled again', 'kill(TERM 9), =', args => [ { streams => [9], shut_down_s => 0, ended => { 9 => 1 } }, 1 ] ],
    [ 'no other process is ended',             '=',             read_title => 'sshd' ];

table note_successors => { 'run/db.successors' => 'old' },
    [ 'streaming standbys are noted',       '= 1, +run/db.successors', fetch_rows => list( ['b'], ['asked'] ) ],
    [ 'no standby is no successor',         '= 1, -run/db.successors', fetch_rows => list( ['asked'] ) ],
    [ 'no answer changes nothing',          '=',                       fetch_rows => list() ];

sub replace_with_mode { umask 027; Common::replace_file( 'run/x', '', @_ ); return sprintf '%o', ( stat 'run/x' )[2] & 0777 }
table \&replace_with_mode => {}, [ 'the umask applies', '= 640, +run/x' ], [ 'a mode overrides it', '= 644, +run/x', args => [0644] ];
