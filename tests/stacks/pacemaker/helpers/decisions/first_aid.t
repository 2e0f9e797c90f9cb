use strict;
use warnings;
use Table;

subject 'first_aid.pl', 'FirstAid', log_aid => undef;

my @standby = ( 'data/standby.signal' => '' );
sub after { my ( $seconds, $answer ) = @_; return sub { Table::pause($seconds); $answer } }
sub begin { no warnings 'once'; local *FirstAid::examine_server = sub { 0 }; return FirstAid::run( 'monitor', 'lock' ) }

table check_promotion => { check_storage => 0, 'data/pg_wal/' . '0' x 24 => 'x' x 8192 },
    [ 'a promotion needs room for a WAL segment', '= 4, says *No space left on device', read_output   => "1 4096\n" ],
    [ 'one segment is enough',                    '= 0',                                read_output   => "2 4096\n" ],
    [ 'unknown space stops no failover',          '= 0',                                read_output   => '' ],
    [ 'a failed write comes first',               '= 4',                                check_storage => 4 ];

table run => { examine_server => sub { FirstAid::run_as_user() }, args => [ 'monitor' ] },
    [ 'the monitor goes on',              '= 0 0',   run_as_user => 0 ],
    [ 'a failure is left to Pacemaker',   '= 0 0 1', run_as_user => 101 ],
    [ 'a busy primary is running',        '= 1 8',   run_as_user => 102 ],
    [ 'a busy standby is running',        '= 1 0',   run_as_user => 102, @standby ],
    [ 'an error ends the action',         '= 1 1',   run_as_user => 1 ],
    [ 'a killed server is stopped',       '= 1 0',   run_as_user => 100, args => [ 'stop',   undef, 'run/db' ] ],
    [ 'a killed server is not demoted',   '= 1 4',   run_as_user => 100, args => [ 'demote' ] ];

table run_as_user => { args => [ sub { 4 } ], fork => 0 },
    [ 'a child does the work',            'exit 4' ],
    [ 'the parent returns its status',    '= 4',    fork => 77, waitpid => sub { $? = 4 << 8 } ],
    [ 'an unknown user gets no aid',      'exit 0', OCF_RESKEY_system_user => 'no such user' ];

table repeat_monitor_if_it_hangs => { acts => 'alarm()' },
    [ 'the first monitor has a deadline', 'alarm(5), =' ],
    [ 'the second monitor has none',      '=', TUCHANKA_BEGAN => 1 ];

table run_for_watch => { args => [qw(ended)], 'run/db.permit' => '', 'run/db.lock' => '', restart_after => 'helps' },
    [ 'the watch helps with a permit',    '= helps', flock => [ 0, 1 ], output => '<nvpair name="maintenance" value="false"/>' ],
    [ 'not with an old permit',           '= 0', 'run/db.permit' => [ '', 60 ] ],
    [ 'not during another action',        '= 0', flock  => 0 ],
    [ 'not in maintenance',               '= 0', output => '<nvpair name="maintenance-mode" value="true"/>' ],
    [ 'not if unmanaged',                 '= 0', output => '<nvpair name="is-managed" value="false"/>' ],
    [ 'not without the CIB',              '= 0', output => sub { $? = 256; '' } ];

table wait_for_lock => { args => [1], flock => 0 }, [ 'without a watch no lock is needed', '= 1' ];

table repair_for_watch => { args => [qw(ended 9)], find_postmaster => 0, find_write_error => '', read_state => 'T', acts => 'log_aid prepare_start' },
    [ 'a crashed server is restarted',    'prepare_start, =' ],
    [ 'a suspended server is killed',     'log_aid, prepare_start, =', args => [qw(stopped 9)], find_postmaster => 9 ],
    [ 'a new server is left alone',       '= 0', find_postmaster => 10 ],
    [ 'bad storage is left to a monitor', '= 0', find_write_error => 'full' ];

table prepare_stop => { args => ['demote'], find_write_error => '', find_postmaster => 9, kill_server => 1, acts => 'log_aid kill_server' },
    [ 'a healthy server gets no aid',     '= 0' ],
    [ 'a crashed primary is demoted',     'kill_server, = 0',         find_postmaster => 0 ],
    [ 'a crashed server is stopped',      'kill_server, = 100',       find_postmaster => 0, args => ['stop'] ],
    [ 'a primary without space is killed', 'log_aid, kill_server, = 100', find_write_error => 'full' ],
    [ 'surviving processes are an error', 'log_aid, kill_server, log_aid, = 1, says *hangs*', find_write_error => 'slow', kill_server => 0 ];

my %healthy = ( restart_after => sub { $_[0]->() }, run_as_user => sub { $_[0]->() }, 'Server::open_session' => 0, find_write_error => '', find_postmaster => 9, ping_server => 0, describe_silent_walreceiver => '', is_busy => 0, has_successor => 0, wait_for_recovery => 0, wait_for_lock => 1 );
table examine_server => { %healthy, acts => 'wait_for_lock log_aid prepare_start give_way' },
    [ 'a healthy server needs no lock',   '= 0' ],
    [ 'a login replaces pg_isready',      '= 0',                        'Server::open_session' => 1, ping_server => 2 ],
    [ 'a hung login is not repeated',     'wait_for_lock, log_aid, prepare_start, =', 'Server::open_session' => after( 5, 0 ), ping_server => sub { exit 9 } ],
    [ 'a starting server is not queried', 'wait_for_lock, = 0', ping_server => 1, describe_silent_walreceiver => 'silent' ],
    [ 'a primary without space moves',    'log_aid, = 4, says *full',      find_write_error => 'full' ],
    [ 'a crash is repaired in place',     'wait_for_lock, prepare_start, =',       ping_server => 2, find_postmaster => 0 ],
    [ 'a starting server is awaited',     'wait_for_lock, = 0',                  ping_server => 1 ],
    [ 'a long recovery gives way',        'give_way, =',                ping_server => 1, has_successor => 1 ],
    [ 'a hung server is killed',          'wait_for_lock, log_aid, prepare_start, =', ping_server => after( 5, 2 ) ],
    [ 'a hung walreceiver is killed',     'wait_for_lock, log_aid, prepare_start, =', describe_silent_walreceiver  => 'silent' ],
    [ 'a busy server is not killed',      'wait_for_lock, = 102',                ping_server => after( 5, 2 ), is_busy => 1 ],
    [ 'a restarted server is not killed', 'wait_for_lock, = 0',                  ping_server => after( 5, 2 ), find_postmaster => [ 9, 10 ] ];

sub ending { my ($status) = @_; return waitpid => sub { $? = $status; 77 } }
table is_busy => { args => [9], is_working => 0, ending(9), acts => 'kill()' },
    [ 'a silent and idle server hangs',   'kill(KILL 77), = 0' ],
    [ 'so does a server without a socket', '*, = 0', ending( 2 << 8 ) ],
    [ 'a server that answers now is busy', '*, = 1', ending(0) ],
    [ 'so is a server that works',        '*, = 1', is_working => [ 0, 0, 1, 0 ] ],
    [ 'a child logs in',                  'exec(*/pg_isready *)', fork => 0 ];

sub child { my ( $title, $state ) = @_; return read_title => sub { $_[0] == 9 ? 'postgres -D' : $title }, read_state => sub { $_[0] == 9 ? 'S' : $state } }
table is_working => { args => [9], list_children => 10, child( 'postgres: x startup', 'S' ) },
    [ 'sleeping processes hang',          '= 0' ],
    [ 'the postmaster waits for a disk',  '= 1', read_state => [qw(D S)] ],
    [ 'a login waits for a lock',         '= 1', child( 'postgres: x startup waiting', 'S' ) ],
    [ 'a new process waits for a CPU',    '= 1', child( 'postgres -D',                 'R' ) ],
    [ 'a query says nothing of logins',   '= 0', child( 'postgres: x SELECT',          'R' ) ];

table has_successor => { before => \&begin, 'run/db.successors' => '' },
    [ 'a streaming standby can succeed',  '= 1' ],
    [ 'the sole copy has no successor',   '=', 'pair_kept/db.sole' => '' ];

my $replayed = 0;
table wait_for_recovery => { ping_server => 1, find_replayed => sub { $replayed += 10 }, 'Server::locate_last_segments' => list( 200, 220 ) },
    [ 'the recovery ends',                '= 1', ping_server => [ 1, 0 ] ],
    [ 'the replay will end soon',         '= 1' ],
    [ 'the replay will take long',        '=',   'Server::locate_last_segments' => list( 400, 420 ) ],
    [ 'the replay has stalled',           '= 0', find_replayed => 190 ],
    [ 'the replay is not shown',          '= 0', find_replayed => 0 ];

sub reads { return 'Server::run_command' => $_[0] }
table give_way => { find_caught_up_standby => list(qw(b 1 0/A)), ping_server => 1, kill_server => 1, reads("read_wal: end 0/0 0/A\n"), acts => 'kill_server' },
    [ 'the primary gives way',            'kill_server, = 4, says *every commit' ],
    [ 'not without a complete standby',   '= 0', find_caught_up_standby => list() ],
    [ 'a commit before the kill counts',  'kill_server, = 103', reads("desc: COMMIT\nread_wal: end 0/A 0/B\n") ],
    [ 'and so does unread WAL',           'kill_server, = 103', reads('was killed') ],
    [ 'not while its processes survive',  'kill_server, = 0', kill_server => 0 ],
    [ 'not after its recovery',           '= 0', ping_server => 0 ];

my %asked = ( 'run/db.successors' => "b\n", 'Server::read_setting' => '', 'Server::run_program' => '7|1|0/A|', find_newest_timeline => 1 );
table find_caught_up_standby => { before => \&begin, %asked, 'Server::run_command' => "read_wal: end 0/0 0/A\n" },
    [ 'the standby has every commit',     '= b 1 0/A' ],
    [ 'the standby lacks a commit',       '=', 'Server::run_command' => "desc: COMMIT\nread_wal: end 0/A 0/B\n" ],
    [ 'the standby lacks a timeline',     '=', find_newest_timeline  => 2 ],
    [ 'the WAL is damaged',               '=', 'Server::run_command' => "read_wal: broken 0/0 0/A 0/F\n" ],
    [ 'the WAL is not read in time',      '=', 'Server::run_command' => 'was killed' ],
    [ 'the standby does not answer',      '=', 'Server::run_program' => '' ],
    [ 'the monitor has no time left',     '=', meta_timeout => 3000 ];

my %crashed = ( kill_server => 1, control(6), record_restart => 999, has_successor => 1, find_postmaster => 9 );
table prepare_start => { %crashed, args => ['has crashed'] },
    [ 'a crashed server may start',       '= 103' ],
    [ 'no start beside old processes',    '= 1, +run/db.first-aid.hung, says *do not end', kill_server => 0 ],
    [ 'no start after a clean stop',      '= 0',   control(1) ],
    [ 'no start without the permit',      '= 0',   args => [ '', 'run/db.permit' ] ],
    [ 'a second crash is a failover',     '= 101', record_restart => 1 ];

sub waits { my ($is_impatient) = @_; Table::pause(1) until $is_impatient->(); return }
table restart_after => { run_as_user => 103, acts => 'Postmaster::start() pause', args => [ 'repair', 'run/db.permit' ] },
    [ 'no start without a repair',        '= 101', run_as_user => 101 ],
    [ 'a pair is told of the first aid',  'Postmaster::start(* -c tuchanka.first_aid=on), = 0', 'pair_settings/db.json' => '' ],
    [ 'an action of Pacemaker goes first', 'Postmaster::start(CODE(*)), = 0', 'Postmaster::start' => \&waits ],
    [ 'a long recovery is not awaited',   'Postmaster::start(*), ' . 'pause, ' x 6 . '= 0', 'Postmaster::start' => \&waits, 'run/db.permit' => '' ];

table describe_silent_walreceiver => { 'Server::fetch_rows' => list( [20] ) }, [ 'a silent walreceiver hangs', '= *20 s', @standby ], [ 'a primary has none', '=' ];

sub storage { my ($advances) = @_; return ( 'StorageProgress::watch' => list( sub { $advances } ) ) }
my %probed = ( start_probe => sub { +{ error => '' } }, wait_for_probes => sub { @_[ 1 .. $#_ ] }, acts => 'list_children', list_children => list() );
table find_write_error => { %probed, before => sub { $INC{'storage_progress.pl'} = 1 } },
    [ 'a prompt write is enough',         '=',           wait_for_probes => list() ],
    [ 'busy storage is healthy',          'list_children, =', storage(1) ],
    [ 'storage without progress hangs',   'list_children, = a write takes longer*, +run/db.first-aid.hung', storage(0) ];

table start_probe => { args => ['data'], acts => 'write_probe_file', write_probe_file => '' },
    [ 'only a child writes',              '= HASH*' ],
    [ 'the child ends after its write',   'write_probe_file, exit 0', fork => 0 ];

sub count_late {
    pipe my $answers, my $answer or die "pipe: $!";
    $answers->blocking(0);
    syswrite $answer, $_ for @_;
    return scalar FirstAid::wait_for_probes( 1, { answers => $answers, pid => 9 } );
}
table \&count_late => { acts => 'waitpid' }, [ 'a silent probe is late', '= 1' ], [ 'a probe has ended', 'waitpid, = 0', args => ['full'] ];

table write_probe_file => {},
    [ 'the probe leaves nothing',         '=',                           args => ['data'] ],
    [ 'a full disk is reported',          '= No space left on device',   args => ['data'], before => sub { symlink '/dev/full', 'data/pgsql_tmp.first-aid' } ],
    [ 'a partial write is a full disk',   '= No space left on device',   args => ['data'], syswrite => 4096 ],
    [ 'the error is reported',            '= No such file or directory', args => ['missing'] ];

sub kill_within { FirstAid::configure( FIRST_AID_HANG_S => @_ ); return FirstAid::kill_server(), int FirstAid::measure_elapsed() }
table \&kill_within => { args => [3], is_postgres => 1, list_server_processes => 9 },
    [ 'every process is killed',          'kill(KILL 9), = 1 0', list_server_processes => [ 9, list() ], acts => 'kill()' ],
    [ 'the wait ends after two seconds',  '= 0 2' ],
    [ 'a slow machine gets longer',       '= 0 10', args => [30] ];

my $exits_after_5_s = sub { FirstAid::measure_elapsed() < 5 ? 9 : () };
table \&kill_within => { args => [3], list_server_processes => $exits_after_5_s, is_postgres => 0, is_exiting => 1, read_state => 'R' },
    [ 'a process that frees its memory is awaited', '= 1 5' ],
    [ 'not beyond the timeout of the action',       '= 1 4', meta_timeout => 6500 ],
    [ 'a process that is not exiting may serve',    '= 4',   meta_timeout => 6500, is_postgres => 1 ],
    [ 'a process that hangs is given up',           '= 0 2', read_state => 'D' ],
    [ 'a shell in the data directory is ignored',   '= 1 0', is_exiting => 0 ];
