use strict;
use warnings;
use Table;

subject 'agent/first_aid.pl', 'FirstAid', note => undef;

my @standby = ( 'data/standby.signal' => '' );
sub after { my ( $seconds, $answer ) = @_; return sub { Table::pause($seconds); $answer } }
sub begin { no warnings 'once'; local *FirstAid::as_user = sub { 0 }; return FirstAid::run( 'monitor', 'lock', 'run/db' ) }

table run => { args => [ 'monitor', undef, 'run/db' ] },
    [ 'PAF monitors a healthy server',    '= 0 0',   as_user => 0 ],
    [ 'a failure is left to Pacemaker',   '= 0 0 1', as_user => 101 ],
    [ 'a busy primary is running',        '= 1 8',   as_user => 102 ],
    [ 'a busy standby is running',        '= 1 0',   as_user => 102, @standby ],
    [ 'an error ends the action',         '= 1 1',   as_user => 1 ],
    [ 'a killed server is stopped',       '= 1 0',   as_user => 100, args => [ 'stop',   undef, 'run/db' ] ],
    [ 'a killed server is not demoted',   '= 1 4',   as_user => 100, args => [ 'demote', undef, 'run/db' ] ];

table as_user => { args => [ sub { 4 } ], fork => 0 },
    [ 'a child does the work',            'exit 4' ],
    [ 'the parent returns its status',    '= 4',    fork => 77, waitpid => sub { $? = 4 << 8 } ],
    [ 'an unknown user is left to PAF',   'exit 0', OCF_RESKEY_system_user => 'no such user' ];

table begin_anew_if_it_hangs => { acts => 'alarm()' },
    [ 'the first monitor has a deadline', 'alarm(5), =' ],
    [ 'the second monitor has none',      '=', TUCHANKA_BEGAN => 1 ];

table at_once => { args => [qw(run/db.permit ended)], 'run/db.permit' => '', 'run/db.lock' => '', as_user => 'helps' },
    [ 'the watch helps with a permit',    '= helps', flock => [ 0, 1 ], output => '<nvpair name="maintenance" value="false"/>' ],
    [ 'not with an old permit',           '= 0', 'run/db.permit' => [ '', 60 ] ],
    [ 'not during another action',        '= 0', flock  => 0 ],
    [ 'not in maintenance',               '= 0', output => '<nvpair name="maintenance-mode" value="true"/>' ],
    [ 'not if unmanaged',                 '= 0', output => '<nvpair name="is-managed" value="false"/>' ],
    [ 'not without the CIB',              '= 0', output => sub { $? = 256; '' } ];

table hold => { args => [1], flock => 0 }, [ 'without a watch no lock is needed', '= 1' ];

table help_at_once => { args => [qw(permit ended 9)], postmaster => 0, trouble => '', is_stopped => 1, acts => 'note start_again' },
    [ 'a crashed server is restarted',    'start_again, =' ],
    [ 'a suspended server is killed',     'note, start_again, =', args => [qw(permit stopped 9)], postmaster => 9 ],
    [ 'a new server is left alone',       '= 0', postmaster => 10 ],
    [ 'bad storage is left to a monitor', '= 0', trouble => 'full' ];

table end => { args => ['demote'], trouble => '', postmaster => 9, kill_all => 1, acts => 'note kill_all' },
    [ 'a healthy server is left to PAF',  '= 0' ],
    [ 'a crashed primary is demoted',     'kill_all, = 0',         postmaster => 0 ],
    [ 'a crashed server is stopped',      'kill_all, = 100',       postmaster => 0, args => ['stop'] ],
    [ 'a primary without space is killed', 'note, kill_all, = 100', trouble => 'full' ],
    [ 'surviving processes are an error', 'note, kill_all, note, = 1, says *hangs*', trouble => 'slow', kill_all => 0 ];

my %healthy = ( trouble => '', postmaster => 9, ready => 0, deaf => '', is_busy => 0, has_successor => 0, recovers_soon => 0, hold => 1 );
table help => { %healthy, acts => 'hold note start_again give_way' },
    [ 'a healthy server needs no lock',   '= 0' ],
    [ 'a primary without space moves',    'note, = 4, says *full',      trouble => 'full' ],
    [ 'a crash is repaired in place',     'hold, start_again, =',       ready => 2, postmaster => 0 ],
    [ 'a starting server is awaited',     'hold, = 0',                  ready => 1 ],
    [ 'a long recovery gives way',        'give_way, =',                ready => 1, has_successor => 1 ],
    [ 'a hung server is killed',          'hold, note, start_again, =', ready => after( 5, 2 ) ],
    [ 'a hung walreceiver is killed',     'hold, note, start_again, =', deaf  => 'silent' ],
    [ 'a busy server is not killed',      'hold, = 102',                ready => after( 5, 2 ), is_busy => 1 ],
    [ 'a restarted server is not killed', 'hold, = 0',                  ready => after( 5, 2 ), postmaster => [ 9, 10 ] ];

table is_busy => { args => [9], state => 'S', children => 10, title => 'postgres: x startup' },
    [ 'sleeping processes hang',          '= 0' ],
    [ 'the postmaster waits for a disk',  '= 1', state => [qw(D S)], children => list() ],
    [ 'a login waits for a lock',         '= 1', title => 'postgres: x startup waiting' ];

table has_successor => { before => \&begin, 'run/db.successors' => '' },
    [ 'a streaming standby can succeed',  '= 1' ],
    [ 'the sole copy has no successor',   '=', 'pair_kept/db.sole' => '' ];

table recovers_soon => {}, [ 'the recovery ends', '= 1', ready => [ 1, 0 ] ], [ 'the recovery goes on', '= 0', ready => 1 ];

table give_way => { heir => 'b', ready => 1, kill_all => 1, acts => 'kill_all' },
    [ 'the primary gives way',            'kill_all, = 4, says *every commit' ],
    [ 'not without a complete standby',   '= 0', heir  => undef ],
    [ 'not after its recovery',           '= 0', ready => 0 ];

table heir => { before => \&begin, 'run/db.successors' => "b\n", answer => [ '7|1|0/A|', '' ] },
    [ 'the standby has every commit',     '= b' ],
    [ 'the standby lacks a commit',       '=', answer => [ '7|1|0/A|', 'desc: COMMIT' ] ],
    [ 'the standby does not answer',      '=', answer => '' ],
    [ 'the monitor has no time left',     '=', meta_timeout => 3000 ];

my %crashed = ( kill_all => 1, control_state => 'in production', recently => 0, has_successor => 1, postmaster => 9 );
table start_again => { %crashed, args => ['has crashed'], acts => 'fork pause' },
    [ 'the start is awaited',             'fork, pause, = 0', waitpid => [ 0, 77 ] ],
    [ 'a long recovery is not awaited',   'fork, = 0',        waitpid => after( 6, 0 ), acts => 'fork' ],
    [ 'a child runs pg_ctl',              'fork, exec(/pg_ctl * data start)', fork => 0 ],
    [ 'a pair is told of the first aid',  'fork, exec(/pg_ctl * -o -c tuchanka.first_aid=on start)', fork => 0, 'pair_settings/db.json' => '' ],
    [ 'no start beside old processes',    '= 1, +run/db.first-aid.hung, says *do not end', kill_all => 0 ],
    [ 'no start after a clean stop',      '= 0',   control_state => 'shut down' ],
    [ 'no start without the permit',      '= 0',   args => [ '', 'run/db.permit' ] ],
    [ 'a second crash is a failover',     '= 101', recently => 1 ];

table deaf => { output => "20\n" }, [ 'a silent walreceiver hangs', '= *20 s', @standby ], [ 'a primary has none', '=' ];

sub storage { my ($advances) = @_; return ( 'StorageProgress::watch' => list( sub { $advances } ) ) }
my %probed = ( start_probe => sub { +{ error => '' } }, late_probes => sub { @_[ 1 .. $#_ ] }, acts => 'children', children => list() );
table unwritable => { %probed, before => sub { $INC{"$Table::SOURCES/agent/storage_progress.pl"} = 1 } },
    [ 'a prompt write is enough',         '=',           late_probes => list() ],
    [ 'busy storage is healthy',          'children, =', storage(1) ],
    [ 'storage without progress hangs',   'children, = a write takes longer*, +run/db.first-aid.hung', storage(0) ];

table start_probe => { args => ['data'], acts => 'write_to', write_to => '' },
    [ 'only a child writes',              '= HASH*' ],
    [ 'the child ends after its write',   'write_to, exit 0', fork => 0 ];

sub count_late {
    pipe my $answers, my $answer or die "pipe: $!";
    $answers->blocking(0);
    syswrite $answer, $_ for @_;
    return scalar FirstAid::late_probes( 1, { answers => $answers, pid => 9 } );
}
table \&count_late => { acts => 'waitpid' }, [ 'a silent probe is late', '= 1' ], [ 'a probe has ended', 'waitpid, = 0', args => ['full'] ];

table write_to => {},
    [ 'the probe leaves nothing',         '=',                           args => ['data'] ],
    [ 'a full disk is reported',          '= No space*inodes)', args => ['data'], before => sub { symlink '/dev/full', 'data/pgsql_tmp.first-aid' } ],
    [ 'the error is reported',            '= No such file or directory', args => ['missing'] ];

sub kill_within { FirstAid::settle( FIRST_AID_HANG_S => @_ ); return FirstAid::kill_all(), int FirstAid::passed() }
table \&kill_within => { args => [3], processes => 9 },
    [ 'every process is killed',          'kill(KILL 9), = 1 0', processes => [ 9, list() ], acts => 'kill()' ],
    [ 'the wait ends after two seconds',  '= 0 2' ],
    [ 'a slow machine gets longer',       '= 0 10', args => [30] ];
