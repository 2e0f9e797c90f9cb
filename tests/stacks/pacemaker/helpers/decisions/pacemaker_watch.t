use strict;
use warnings;
use Table;
use Rounds;

my ( $FUTEX, $NANOSLEEP, $POLL, $MB ) = ( 202, 230, 7, 1 << 20 );
my $watch  = sub { Rounds::run('pacemaker_watch.pl') };
my $killed = 'exit 0, says */pacemaker-based hangs: killing it [event: daemon-failed]';

sub process {
    my ( $pid, $state, $call, $caught ) = @_;
    my $status = 'SigCgt: ' . sprintf( '%016x', $caught // 0 ) . "\nvoluntary_ctxt_switches: 1\n";
    return ( "proc/$pid/stat" => "$pid (daemon) $state 1", "proc/$pid/syscall" => "$call 0", "proc/$pid/status" => $status );
}

# The answer of statfs, in megabytes.
sub shm { my ( $size, $free ) = @_; return syscall => sub { $_[2] = pack 'q4', 0, $MB, $size, $free; 0 } }

# A round takes 0.1 s.
subject 'pacemaker_watch.pl', undef, WATCH_PROC => 'proc', WATCH_PACEMAKER => 'lib', WATCH_SHM => 'shm', WATCH_GROWN => 'run/full',
    acts => 'kill() system()', rounds => 60, shm( 64, 60 );

table $watch => { readlink => 'lib/pacemaker-based' },
    [ 'a deadlocked daemon is killed once',     "kill(KILL 5), $killed", process( 5, 'S', $FUTEX ) ],
    [ 'a suspended daemon is killed',           "kill(KILL 5), $killed", process( 5, 'T', $POLL ) ],
    [ 'a short wait for a lock is no deadlock', 'exit 0',                process( 5, 'S', $FUTEX ), rounds => 5 ],
    [ 'an idle daemon stays',                   'exit 0',                process( 5, 'S', $POLL ) ],
    [ 'a daemon that is scheduled stays', 'exit 0, +proc/5/status', process( 5, 'S', $FUTEX ),
        round => sub { Table::write_file( 'proc/5/status', "voluntary_ctxt_switches: $_[0]\n" ) } ],
    [ 'no daemon is blamed for a pause of the whole machine', 'exit 0', process( 5, 'T', $POLL ), rounds => 5,
        round => sub { $Rounds::now += 5 if $_[0] == 3 } ],
    [ 'the successor of a daemon is watched', "kill(KILL 6), $killed", process( 5, 'Z', -1 ), process( 6, 'T', $POLL ),
        readlink => [ 'lib/pacemaker-based', sub { $_[0] eq 'proc/6/exe' ? 'lib/pacemaker-based' : undef } ] ];

table $watch => { readlink => 'lib/pacemaker-controld', WATCH_JOINING_S => 0, rounds => 2 },
    [ 'a sleeping controller is woken',          'kill(CHLD 5), exit 0', process( 5, 'S', $NANOSLEEP ) ],
    [ 'it gets a signal that it catches',        'kill(13 5), exit 0',   process( 5, 'S', $NANOSLEEP, 1 << 12 ) ],
    [ 'a controller that is joining may sleep',  'exit 0',               process( 5, 'S', $NANOSLEEP ), WATCH_JOINING_S => 10 ],
    [ 'it sleeps until both daemons can serve',  'exit 0',               process( 5, 'S', $NANOSLEEP ), 'proc/net/unix' => "\@cib_rw\n" ],
    [ 'then it is woken',                         'kill(CHLD 5), exit 0', process( 5, 'S', $NANOSLEEP ), 'proc/net/unix' => "\@cib_rw\@\n\@attrd\n" ],
    [ 'a controller that waits for input stays', 'exit 0',               process( 5, 'S', $POLL ) ];

sub leader { my ( $pid, $session ) = @_; return ( "proc/$pid/stat" => "$pid (daemon) S 1 $pid $session 0" ) }
table $watch => { acts => 'setpriority()', readlink => '/usr/sbin/pacemakerd', process( 5, 'S', $POLL ), leader( 5, 5 ), 'proc/5/task/5/children' => '6 ' },
    [ 'each daemon and its session go first, once', 'setpriority(0 5 -10), setpriority(0 6 -10), exit 0, +proc/5/autogroup, +proc/6/autogroup', leader( 6, 6 ) ],
    [ 'a daemon without a session is tried again',  'setpriority(0 5 -10), setpriority(0 6 -10), exit 0, *, *, +proc/6/stat', leader( 6, 5 ),
        round => sub { Table::write_file( leader( 6, 6 ) ) if $_[0] == 30 } ],
    [ 'a higher priority stays',                    'exit 0, +proc/5/autogroup', readlink => '/usr/sbin/corosync', getpriority => -20 ];

table $watch => { readlink => '/usr/sbin/corosync' },
    [ 'a suspended corosync is killed', 'kill(KILL 5), exit 0, says */corosync hangs*', process( 5, 'T', $POLL ) ];

table $watch => { rounds => 10 },
    [ 'a full /dev/shm grows', 'system(mount -o remount;size=134217728 shm), exit 0, +run/full, says shm is full*', shm( 64, 1 ) ],
    [ 'it does not grow without limit',      'exit 0', shm( 320, 1 ),  'run/full' => 64 * $MB ],
    [ 'it stays large while that is needed', 'exit 0', shm( 128, 70 ), 'run/full' => 64 * $MB ],
    [ 'it shrinks afterwards', 'system(mount -o remount;size=67108864 shm), exit 0, -run/full', shm( 128, 120 ), 'run/full' => 64 * $MB ],
    [ 'an unknown size is not changed',      'exit 0', syscall => -1,  'run/full' => 64 * $MB ];
