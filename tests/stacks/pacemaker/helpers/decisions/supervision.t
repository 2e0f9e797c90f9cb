use strict;
use warnings;
use Table;

subject 'supervision.pl', 'Supervision', log_warning => undef;

my $auto = 'data/postgresql.auto.conf';
sub ends { my ( $turns, $status ) = @_; return ( waitpid => [ (0) x $turns, sub { $? = $status << 8; 77 } ] ) }
sub action { return ( args => [ @_, 2, sub { 4 } ] ) }
my %watched = ( can_replay_be_blocked => 0, is_following => 0, find_last_progress => sub { $_[1] }, raise_settings => 0, abort_action => 9 );
my $clears  = 'abort_action() unblock_replay unblock_stop list_foreign_streams';
table supervise => { %watched, acts => $clears, action('promote'), ends( 8, 0 ), meta_timeout => 8000 },
    [ 'the child goes on with the action',  'exit 4', fork => 0 ],
    [ 'the parent passes on its status',    '= 3', ends( 300, 3 ) ],
    [ 'a blocked replay is cleared',        'unblock_replay, = 0', can_replay_be_blocked => 1 ],
    [ 'a stop clears foreign WAL clients',  'list_foreign_streams, unblock_stop, = 0', action('stop') ],
    [ 'a failed demotion is not repeated',  'list_foreign_streams, = 1', action('demote'), ends( 0, 1 ), raise_settings => 1 ],
    [ 'a standby that streams has started', 'abort_action(*streams*), = 9', action('start'), is_following => 1 ],
    [ 'no progress ends a promotion',       'abort_action(*nothing has moved*), = 9', waitpid => 0, find_last_progress => 0 ],
    [ 'the timeout ends every action',      'abort_action(*not done after 5 s), = 9', waitpid => 0 ],
    [ 'raised settings repeat a start',     'exec(*.t start)',       ends( 0, 1 ), raise_settings => 1, action('start') ],
    [ 'raised settings repeat a promotion', 'exec(sh *promote*)',    ends( 0, 1 ), raise_settings => 1 ];

table raise_settings => { args => [0], $auto => '' },
    [ 'a lower setting is raised',          "= 1, +$auto", output => "max_connections = 10 is lower than on the primary: 20.\n" ],
    [ 'other messages change nothing',      '= 0',         output => "max_connections = 30 against 20\n" ];

table abort_action => { kill_action => undef, 'Postmaster::kill_all' => 1, acts => 'Postmaster::kill_all' },
    [ 'a recovering server has started',    '= 0',                               args => [qw(start 77 1 late)] ],
    [ 'a stuck start fails',                '= 1, says *late',                   args => [qw(start 77 0 late)] ],
    [ 'a stuck stop kills the server',      'Postmaster::kill_all, = 0',            args => [qw(stop 77 0 late)] ],
    [ 'a stop fails if processes survive',  'Postmaster::kill_all, = 1, says *late', args => [qw(stop 77 0 late)], 'Postmaster::kill_all' => 0 ],
    [ 'a stuck demotion fails',             'Postmaster::kill_all, = 1, says *late', args => [qw(demote 77 0 late)] ];

my @process = ( list_server_processes => 9 );
my %children = ( find_postmaster => 8, 'proc/8/task/8/children' => '9' );
table is_following => { %children, 'proc/9/cmdline' => 'postgres: walreceiver streaming' },
    [ 'a start gets three seconds',         '= 0', args => [ {}, 1 ] ],
    [ 'then streaming is enough',           '= 1', args => [ {}, 3 ] ];

table is_following => { %children, 'proc/9/cmdline' => 'postgres: startup', 'proc/9/stat' => '9 (x) S 8', control(5), args => [ { sleeps => 9 }, 1 ] },
    [ 'a standby waits for WAL',            '= 1' ],
    [ 'a ready server needs no help',       '= 0', 'data/postmaster.pid' => "8\n" x 7 . "ready   \n" ],
    [ 'one look may be chance',             '=', args => [ {}, 1 ] ],
    [ 'a replay is awaited',                '=', 'proc/9/stat'            => '9 (x) R 8' ],
    [ 'and so is a file from the archive',  '=', 'proc/9/task/9/children' => '10' ],
    [ 'and so is crash recovery',           '= 0', control(4) ];

sub look_at { return ( args => [ { progressed_s => 0, work => '1 0 0' }, @_ ] ) }
table find_last_progress => { measure_work => '1 9000 0', look_at(2) },
    [ 'written bytes are progress',         '= 2' ],
    [ 'a wake-up is no progress',           '= 0', measure_work => '1 10 1' ],
    [ 'progress is read once a second',     '= 0', look_at(0.5) ];

sub flush_at { my ( $time, $moves ) = @_; return ( args => [ { progressed_s => 0, work => '1 0 0', flushes => [ sub { $moves } ] }, $time ] ) }
table find_last_progress => { measure_work => '1 0 0', watch_flushes => list(), acts => 'watch_flushes' },
    [ 'a flush to busy storage is progress', 'watch_flushes, = 90', flush_at( 90,  1 ) ],
    [ 'a flush to hung storage is not',      'watch_flushes, = 0',  flush_at( 90,  0 ) ],
    [ 'nor is a flush without an end',       '= 0',                 flush_at( 601, 1 ) ];

$INC{'storage_progress.pl'} = 1;
my %flushes = ( 'proc/9/cmdline' => 'postgres: checkpointer', 'proc/9/syscall' => '74 0xb 0x0', readlink => sub { $_[0] =~ m{/fd/11$} ? '/disk/a' : undef } );
table watch_flushes => { @process, %flushes, 'StorageProgress::watch' => sub { "@_" } },
    [ 'the storage of the file is watched', '= /disk/a 9' ],
    [ 'a latch is no file',                 '=', readlink         => 'anon_inode:[eventpoll]' ],
    [ 'a running process waits for none',   '=', 'proc/9/syscall' => 'running' ],
    [ 'a session does not count',           '=', 'proc/9/cmdline' => 'postgres: app COMMIT' ];

table measure_work => { @process, 'proc/9/cmdline' => 'postgres: startup', 'proc/9/io' => "wchar: 5\n", 'proc/9/stat' => '9 (x) ' . '2 ' x 20 },
    [ 'the replay counts as work',          '= 1 5 4' ],
    [ 'a rejected login is not counted',    '= 0 0 0', 'proc/9/cmdline' => '/usr/bin/postgres -D data' ],
    [ 'a session does not',                 '= 1 0 0', 'proc/9/cmdline' => 'postgres: app idle' ],
    [ 'a process may end meanwhile',        '= 1 5 0', 'proc/9/stat' => undef ];

table kill_action => { args => [8], 'proc/8/task/8/children' => 9, readlink => [qw(/bin/pg_ctl /bin/postgres)], acts => 'kill()' },
    [ 'the action is killed without its server', 'kill(KILL 8), =' ];

table can_replay_be_blocked => { @process, 'proc/9/cmdline' => 'postgres: startup recovering' },
    [ 'a running replay is not disturbed',  '=',   args => [ {}, 0.5 ] ],
    [ 'after a second the server is asked', '= 1', args => [ {}, 2 ] ];

table unblock_replay => { args => [ {} ], acts => 'log_warning' },
    [ 'ended queries are logged',           'log_warning, =', 'Server::fetch_rows' => list( [ 'Lock', 2 ] ) ],
    [ 'a first wait ends none',             '=',                'Server::fetch_rows' => list( [ 'Lock', 0 ] ) ];

table list_foreign_streams => { 'Server::fetch_rows' => list( [ 8, 'b' ], [ 9, 'backup' ] ) },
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
