use strict;
use warnings;
use Table;

# The agent's main file runs among outlines of its parts, whose functions return what a row gives. "paf" is PAF's exit status.
my %parts = ( 'agent/patch_paf.pl' => '', 'agent/paf.pl' => q{exit Table::call('paf');} );
for my $part (qw(pair server paf_shortcuts first_aid identity last_record switchover own_unit wal_slots follow_primary)) {
    my $source    = Table::read_file("$Table::SOURCES/$part.pl");
    my $package   = $source =~ /^package (\w+);/m ? "$1::" : '';
    my @functions = map { "sub $package$_ { Table::call( '$package$_', \@_ ) }\n" } $source =~ /^sub (\w+)/mg;
    $parts{"agent/$part.pl"} = "@functions 1;";
}
sub without { return map { ( "agent/$_.pl" => undef ) } @_ }
sub settings { return ( './settings' => join '', map { "$_\n" } @_ ) }
sub action { return ( args => [@_] ) }
sub notify { return ( action('notify'), meta_notify_type => $_[0], meta_notify_operation => $_[1] ) }

sub agent {
    ( $0, @ARGV ) = ( Cwd::getcwd() . '/agent/pgsqlms', @_ );
    unshift @INC, './agent';
    return require "$Table::SOURCES/pgsqlms.pl";
}
my %node = ( TUCHANKA_HELPERS_CONF => 'settings', COROSYNC_PID => 'run/corosync.pid', 'run/db.lock' => '', output => "runtime.members.1.x\nruntime.members.2.x\n" );
subject '', '', %parts, %node, paf => 0, 'Server::is_second_primary' => 0, 'Server::supervise' => sub { $_[2]->() }, acts => 'paf';
my @monitor = ( action('monitor'), meta_interval => 1000 );
my @copies  = settings('COPIES_db=1:a,2:b');
my @pair    = ( 'pair_settings/db.json' => '' );
my @alone   = without(qw(server paf_shortcuts first_aid identity last_record switchover own_unit wal_slots follow_primary pair));
my $permit  = 'run/db.permit';

table \&agent => { acts => 'paf system()', action('stop') },
    [ 'check only checks',                     'system(* check *), exit 5',   action('check'), system => 5 << 8 ],
    [ 'install only installs',                 'system(* install *), exit 0', action('install') ],
    [ 'an archive needs the corrected order',  'exit 5, says *archive',       action('check-positions'), settings('PAF_ORDER=no') ],
    [ 'a failed update keeps the old PAF',     'system(* install *), paf, exit 0', 'agent/paf.pl' => [ $parts{'agent/paf.pl'}, 60 ], system => 5 << 8 ],
    [ 'without PAF nothing is installed',      'system(*), exit 5, says *missing*', without('paf') ],
    ( map { [ "$_ needs no other part", 'paf, exit 0', @alone, action($_) ] } qw(start stop promote demote monitor) ),
    [ 'an interrupted restore is not started', 'exit 1, says *restored*',     action('start'), './data.rewinding' => '' ];

table \&agent => { paf => sub { Agent::can_skip_validation() ? 0 : 2 } },
    [ 'a start validates',                     'paf, exit 2', action('start') ],
    [ 'a promotion does not validate',         'paf, exit 0', action('promote') ],
    [ 'a recurring monitor does not validate', "paf, exit 0, +$permit", @monitor ];

table \&agent => { meta_notify_stop_uname => 'a', meta_notify_start_uname => 'a', acts => 'paf system() fork' },
    [ 'PAF holds the election',                'paf, exit 0', notify(qw(pre promote)) ],
    [ 'a promotion flushes the ARP entry',     'system(ip neigh flush to vip), paf, exit 0', notify(qw(pre promote)), settings('PRIMARY_ADDRESS_db=vip') ],
    [ 'PAF is told of a recovery',             'paf, exit 0', notify(qw(pre stop)), settings('PRIMARY_ADDRESS_db=vip') ],
    [ 'but not of a plain stop',               'exit 0',      notify(qw(pre stop)), meta_notify_start_uname => '' ],
    [ 'the clean-up is not awaited',           'fork, exit 0',      notify(qw(post promote)) ],
    [ 'a child cleans up',                     'fork, paf, exit 0', notify(qw(post promote)), fork => 0 ],
    [ 'without shortcuts it is awaited',       'paf, exit 0', notify(qw(post promote)), settings('PAF_SHORTCUTS=no') ],
    [ 'a switchover holds no election',        'exit 0',      notify(qw(pre promote)), @copies, 'Switchover::handle_notification' => 1 ],
    [ 'no other action is a notification',     'paf, exit 0', notify(qw(post stop)), action('stop') ];

table \&agent => { @monitor, $permit => '', acts => 'paf pause FirstAid::run Server::note_successors WalSlots::maintain_in_background()' },
    [ 'a healthy standby gets a permit',       "FirstAid::run, paf, exit 0, +$permit" ],
    [ 'the first monitor lets the VIP go first', "pause, FirstAid::run, paf, exit 0, +$permit", $permit => undef ],
    [ 'a primary notes its successors',        "FirstAid::run, paf, Server::note_successors, exit 8, +$permit", paf => 8 ],
    [ 'slots are kept for the other nodes',    "FirstAid::run, paf, WalSlots::maintain_in_background(*) b y), exit 0, +$permit", settings('SLOTS_db=a:x,b:y') ],
    [ 'a failed monitor is repeated',          'FirstAid::run, paf, exec(* monitor)', paf => 1 ],
    [ 'but only once',                         'FirstAid::run, paf, exit 1', paf => 1, TUCHANKA_BEGAN => 1 ],
    [ 'first aid can end the monitor',         'FirstAid::run, exit 4', 'FirstAid::run' => list( 1, 4 ) ],
    [ 'another server ends the permit',        "exit 4, -$permit", 'Identity::check' => 4 ],
    [ 'a probe gives no first aid',            "paf, exit 0, -$permit", meta_interval => 0 ],
    [ 'a switchover pauses the monitor',       'exit 0', 'run/db.switchover.quiet' => '', 'Switchover::can_skip_monitor' => 1 ],
    [ 'the pause ends',                        "FirstAid::run, paf, exit 0, +$permit", 'run/db.switchover.quiet' => '' ],
    [ 'a second primary fails its monitor',    'FirstAid::run, exit 1, says *second primary*', 'Server::is_second_primary' => 1 ],
    [ 'a possible one gets no score from PAF', 'FirstAid::run, exit 0', 'Server::is_second_primary' => undef ],
    [ 'a second primary is not started',       "exit 1, -$permit, says *second primary*", action('start'), 'data/tuchanka.promoted-by-hand' => '' ],
    [ 'a stop waits for first aid',            "pause, FirstAid::run, paf, exit 0, -$permit", action('stop'), flock => [ 0, 1 ] ],
    [ 'a stop also works without the lock',    'FirstAid::run, paf, exit 0, says WARNING*', action('stop'), TUCHANKA_RUN => 'no/run' ];

my $prepares = 'OwnUnit::move_in_background Server::make_run_directories Shortcuts::forget_election FirstAid::repeat_monitor_if_it_hangs Server::supervise';
table \&agent => { acts => $prepares },
    [ 'what precedes a monitor',               "OwnUnit::*, *run_directories, *forget_election, *if_it_hangs, exit 0, +$permit", @monitor ],
    [ 'what precedes a stop',                  '*run_directories, *forget_election, *supervise, exit 0', action('stop') ],
    [ 'a promotion keeps its election',        '*run_directories, *supervise, exit 0', action('promote') ];

table \&agent => { action('start'), acts => 'Server::remove_foreign_conninfo() FollowPrimary::follow' },
    [ 'a start follows the VIP',               'Server::remove_foreign_conninfo(a vip), exit 0', settings('PRIMARY_ADDRESS_db=vip') ],
    [ 'a stop changes no setting',             'exit 0', settings('PRIMARY_ADDRESS_db=vip'), action('stop') ],
    [ 'an adopted cluster keeps its setting',  'exit 0' ],
    [ 'without a VIP the primary is named',    'FollowPrimary::follow, *(a no VIP), exit 0', settings( 'NO_VIP_db=yes', 'SLOTS_db=a:x,b:y,c:z' ) ];

table \&agent => { action('stop'), OCF_RESKEY_maxlag => 3, paf => sub { $ENV{OCF_RESKEY_maxlag} } },
    [ 'the parameter maxlag stays',            'paf, exit 3' ],
    [ 'unless the settings have their own',    'paf, exit 7', settings('MAX_LAG_db=7') ];

table \&agent => { action('stop') }, [ 'an error in PAF is a failure', 'paf, exit 1, says *broken', paf => sub { die "broken\n" } ];

table \&agent => { @monitor, acts => 'paf alarm()', 'Server::is_second_primary' => 1 }, [ 'no alarm outlives a monitor', 'alarm(0), exit 1, says *' ];

table \&agent => { acts => 'Server::mark_standby Server::unmark_standby' },
    [ 'a started copy archives nothing',       'Server::mark_standby, exit 0',             action('start') ],
    [ 'nor does an adopted standby',           "Server::mark_standby, exit 0, +$permit",   @monitor ],
    [ 'a promoted copy archives',              'Server::unmark_standby, exit 0',           action('promote') ],
    [ 'and so does an adopted primary',        "Server::unmark_standby, exit 8, +$permit", @monitor, paf => 8, meta_role => 'Promoted' ],
    [ 'but no unexpected primary',             "exit 8, +$permit",                         @monitor, paf => 8 ];

table \&agent => { action('start'), fork => 0, TUCHANKA_REJOIN => 'rejoin', 'rejoin/wanted' => '', acts => '' },
    [ 'a failure wakes the rejoin',            'exec(systemctl start *rejoin*)', paf => 1 ],
    [ 'a success does not',                    'exit 0' ],
    [ 'nor does a node without the rejoin',    'exit 1', paf => 1, TUCHANKA_REJOIN => 'none' ];

my @waiting = ( @monitor, 'run/db.alone' => "b\n" );
table \&agent => { @copies, action('start'), acts => 'system()', output => [ "runtime.members.1.x\n", '' ] },
    [ 'a copy that starts alone has no score', 'system(*--delete), exit 0, +run/db.alone, says WARNING*' ],
    [ 'a start with the others keeps it',      'exit 0', output => $node{output} ],
    [ 'a member that only waits is missing',   'system(*--delete), exit 0, +run/db.alone, says WARNING*', output => [ $node{output}, "tuchanka-waiting,9,2\n" ] ],
    [ 'an agreed start keeps it',              'exit 0', 'run/start-agreed' => '' ],
    [ 'the sole copy keeps it',                'exit 0', @pair, 'Pair::is_sole' => 1 ],
    [ 'a stop keeps it',                       'exit 0', action('stop') ],
    [ 'the copy goes on waiting',              "exit 0, +$permit", @waiting ],
    [ 'the others end the wait',               "system(*--update=1), exit 0, +$permit, -run/db.alone", @waiting, output => [ $node{output}, '' ] ],
    [ 'a score from a primary ends it',        "exit 0, +$permit, -run/db.alone", @waiting, output => [ '', '', 1000 ] ],
    [ 'only a waiting copy gets a score',      "exit 0, +$permit", @monitor, output => [ $node{output}, '' ] ];

my $guards = 'paf Switchover::promote LastRecord::begin_demotion Pair::allow_promotion Pair::note_demotion() Pair::note_stop Pair::offer_standby';
table \&agent => { @copies, action('promote'), acts => $guards, 'Switchover::promote' => 0, 'LastRecord::end_demotion' => list( 1, 200 ) },
    [ 'PAF promotes',                          'paf, exit 0', @pair ],
    [ 'not without free space',                'exit 4', 'FirstAid::check_promotion' => 4 ],
    [ 'not without the last record',           'exit 1, says *lacks', 'LastRecord::check_promotion' => 'it lacks' ],
    [ 'a switchover promotes without PAF',     'Switchover::promote, exit 0', 'Switchover::begin_action' => 1 ],
    [ 'but not without the keeper of a pair',  'Pair::allow_promotion, Switchover::promote, exit 0', @pair, 'Switchover::begin_action' => 1 ],
    [ 'a demotion notes the last record',      'LastRecord::begin_demotion, paf, exit 0', action('demote') ],
    [ 'the keeper is told of a demotion',      'LastRecord::begin_demotion, paf, Pair::note_demotion(1 200), exit 0', @pair, action('demote') ],
    [ 'the keeper is told of a stop',          'paf, Pair::note_stop, exit 0', @pair, action('stop') ],
    [ 'but not of a failed stop',              'paf, exit 1', @pair, action('stop'), paf => 1 ],
    [ 'a monitor offers the standby',          "paf, Pair::offer_standby, exit 0, +$permit", @pair, @monitor ];

table \&agent => { @copies, acts => 'paf Switchover::handle_notification Switchover::begin_action' },
    [ 'other notifications keep the note of a switchover', 'exit 0', notify(qw(post demote)) ],
    [ 'a stop removes that note',              'Switchover::begin_action, paf, exit 0', action('stop') ];

my @stock = settings(qw(FIRST_AID=no PAF_SHORTCUTS=no));
table \&agent => { acts => 'paf flock output system' },
    [ 'first aid can end a stop',              'flock, exit 4', action('stop'),   'FirstAid::run' => list( 1, 4 ) ],
    [ 'first aid can end a demotion',          'flock, exit 4', action('demote'), 'FirstAid::run' => list( 1, 4 ) ],
    [ 'a probe finds a second primary',        'flock, exit 1, says *second primary*', action('monitor'), 'Server::is_second_primary' => 1 ],
    [ 'a failed start is reported',            'flock, paf, exit 1', action('start'), paf => 1 ],
    [ 'without helpers PAF starts alone',      'paf, exit 0', @stock, action('start'), 'data/tuchanka.promoted-by-hand' => '' ],
    [ 'without helpers PAF monitors alone',    'paf, exit 0', @stock, @monitor ],
    [ 'a monitor with a permit takes no lock', "paf, exit 0, +$permit", @monitor, $permit => '' ],
    [ 'without the watch there is no permit',  'flock, paf, exit 0', @monitor, settings('POSTGRES_WATCH=no') ],
    [ 'the corrected order suits an archive',  'system, exit 0', action('check-positions') ];

sub count_hooks { return scalar grep { $_ } @INC{qw(server.pl paf_shortcuts.pl)}, OCF_Functions->can('system'), exists $ENV{OCF_RESKEY_maxlag} }
table \&agent => { action('reload'), paf => \&count_hooks, acts => 'Server::close_session' },
    [ 'PAF gets the hooks of the helpers',     'Server::close_session, exit 3' ],
    [ 'but none of a helper that is off',      'exit 0', @stock ],
    [ 'a child of PAF only exits',             'exit 2', paf => sub { $$++; 2 } ];
