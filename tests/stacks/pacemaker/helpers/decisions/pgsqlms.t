use strict;
use warnings;
use Table;

# The agent's main file runs among outlines of its parts, whose functions return what a row gives.
my %parts;
for my $part (qw(pair crash_failover server postmaster supervision scores election validation first_aid identity last_record switchover own_unit wal_slots follow_primary collation)) {
    my $source    = Table::read_file("$Table::SOURCES/$part.pl");
    my $package   = $source =~ /^package (\w+);/m ? "$1::" : '';
    my @functions = map { "sub $package$_ { Table::call( '$package$_', \@_ ) }\n" } $source =~ /^sub (\w+)/mg;
    $parts{"agent/$part.pl"} = "@functions 1;";
}
sub settings { return ( './settings' => join '', map { "$_\n" } @_ ) }
sub action { return ( args => [@_] ) }
sub notify { return ( action('notify'), meta_notify_type => $_[0], meta_notify_operation => $_[1] ) }

sub agent {
    ( $0, @ARGV ) = ( Cwd::getcwd() . '/agent/pgsqlms', @_ );
    unshift @INC, './agent';
    return require "$Table::SOURCES/pgsqlms.pl";
}
my %node = ( TUCHANKA_HELPERS_CONF => 'settings', 'run/db.lock' => '', 'Postmaster::stop' => 1, 'Supervision::supervise' => sub { $_[2]->() } );
subject '', '', %parts, %node, map { $_ => 0 } qw(Server::is_second_primary Server::find_status Postmaster::start_standby Postmaster::promote);
my @monitor = ( action('monitor'), meta_interval => 1000 );
my @copies  = settings('COPIES_db=1:a,2:b');
my @pair    = ( 'pair_settings/db.json' => '' );
my $permit  = 'run/db.permit';
my @primary = ( 'data/postmaster.pid' => 9, readlink => sub { Cwd::abs_path('data') } );
my @standby = ( @primary, 'Server::is_standby' => 1 );

table \&agent => {},
    [ 'reload has nothing to do', 'exit 0', action('reload') ],
    [ 'other actions are not implemented',     'exit 3, says *no action*', action('migrate_to') ],
    [ 'validate-all validates',                'exit 2', action('validate-all'), 'Validation::validate' => 2 ],
    [ 'an error in the agent is a failure',    'exit 1, says *broken', action('monitor'), 'Server::find_status' => sub { $! = 7; die "broken\n" } ];

table \&agent => { action('start'), acts => 'Postmaster::start_standby Scores::withdraw_if_alone() Scores::offer_former_primary Pair::offer_standby', @copies },
    [ 'a start looks for the other copies',    '*start_standby, *withdraw_if_alone(*2 b*), exit 0' ],
    [ 'a former primary offers itself',        '*start_standby, *, *offer_former_primary, exit 0', control(1) ],
    [ 'but not alone',                         '*start_standby, *alone(*), exit 0', control(1), 'Scores::withdraw_if_alone' => 1 ],
    [ 'the sole copy needs no other',          '*start_standby, Pair::offer_standby, exit 0', @pair, 'Pair::is_sole' => 1 ],
    [ 'a running standby is taken over',       '*alone(*), exit 0', @standby ],
    [ 'a running primary is not',              'exit 1, says *as a primary', @primary ],
    [ 'an invalid resource is not started',    'exit 2', 'Validation::validate' => 2 ],
    [ 'an interrupted restore is not started', 'exit 1, says *restored*', './data.rewinding' => '' ];

table \&agent => { action('start'), acts => 'Postmaster::start_standby', 'data/tuchanka.standby' => '', meta_notify_promoted_uname => 'b' },
    [ 'a hand-run primary does not follow',    'exit 1, says *outside the cluster*' ],
    [ 'nor follow a coming primary',           'exit 1, says *outside the cluster*', meta_notify_promoted_uname => ' ', meta_notify_promote_uname => 'b' ],
    [ 'unless a restore has compared it',      '*start_standby, exit 0', 'data/standby.signal' => '' ],
    [ 'it starts without another primary',     '*start_standby, exit 0', meta_notify_promoted_uname => 'a' ],
    [ "the cluster's former primary follows",  '*start_standby, exit 0', 'data/tuchanka.standby' => undef ];

table \&agent => { action('demote'), @primary, control(1), meta_notify_promote_uname => 'b', acts => 'Postmaster::stop Postmaster::start_standby fork' },
    [ 'a hand-over starts the standby later',  '*stop, fork, exit 0' ],
    [ 'after the exit of the old server',      '*stop, fork, *stop, *start_standby, exit 0', fork => 0 ],
    [ 'a crashed primary starts at once',      '*stop, *start_standby, exit 0', control(6) ],
    [ 'and so without a successor',            '*stop, *start_standby, exit 0', meta_notify_promote_uname => ' ' ],
    [ 'no start precedes a stop',              '*stop, exit 0', meta_notify_stop_uname => 'a' ],
    [ 'no start follows a failed stop',        '*stop, exit 1, says *do not end', 'Postmaster::stop' => 0 ],
    [ 'a standby stays as it is',              'exit 0', @standby ];

table \&agent => { meta_notify_promote_uname => 'b', 'Election::publish_position' => 0, acts => 'Election::publish_position Election::clear_position system() fork flock' },
    [ 'a rival publishes its position',        'flock, *publish_position, exit 0', notify(qw(pre promote)) ],
    [ 'a demoted copy does not await its start', '*publish_position, exit 0', notify(qw(pre promote)), meta_notify_demote_uname => 'a' ],
    [ 'the candidate only flushes its ARP entry', 'system(ip neigh flush to vip), exit 0', notify(qw(pre promote)), meta_on_node => 'b', settings('PRIMARY_ADDRESS_db=vip') ],
    [ 'a stop concerns no other copy',         'exit 0', notify(qw(pre stop)), settings('PRIMARY_ADDRESS_db=vip') ],
    [ 'the clean-up is not awaited',           'flock, fork, exit 0', notify(qw(post promote)) ],
    [ 'a child cleans up',                     'flock, fork, *clear_position, exit 0', notify(qw(post promote)), fork => 0 ],
    [ 'nor is the start of a demoted copy',    'fork, exit 0', notify(qw(post promote)), meta_notify_demote_uname => 'a' ],
    [ 'a switchover holds no election',        'exit 0', notify(qw(pre promote)), @copies, 'Switchover::handle_notification' => 1 ];

table \&agent => { @monitor, $permit => '', acts => 'Server::find_status pause FirstAid::run Server::note_successors WalSlots::maintain_in_background()' },
    [ 'a healthy standby gets a permit',       "FirstAid::run, *find_status, exit 0, +$permit" ],
    [ 'the first monitor lets the VIP go first', "pause, FirstAid::run, *find_status, exit 0, +$permit", $permit => undef ],
    [ 'a primary notes its successors',        "FirstAid::run, *find_status, Server::note_successors, exit 8, +$permit", 'Server::find_status' => 8 ],
    [ 'slots are kept for the other nodes',    "FirstAid::run, *find_status, WalSlots::maintain_in_background(*) b y), exit 0, +$permit", settings('SLOTS_db=a:x,b:y') ],
    [ 'a failed monitor is repeated',          'FirstAid::run, *find_status, exec(* monitor)', 'Server::find_status' => 1 ],
    [ 'but only once',                         'FirstAid::run, *find_status, exit 1', 'Server::find_status' => 1, TUCHANKA_BEGAN => 1 ],
    [ 'first aid can end the monitor',         'FirstAid::run, exit 4', 'FirstAid::run' => list( 1, 4 ) ],
    [ 'another server ends the permit',        "exit 4, -$permit", 'Identity::check' => 4 ],
    [ 'a probe gives no first aid',            "*find_status, exit 0, -$permit", meta_interval => 0 ],
    [ 'a switchover pauses the monitor',       'exit 0', 'run/db.switchover.quiet' => '', 'Switchover::can_skip_monitor' => 1 ],
    [ 'the pause ends',                        "FirstAid::run, *find_status, exit 0, +$permit", 'run/db.switchover.quiet' => '' ],
    [ 'a second primary fails its monitor',    'FirstAid::run, exit 1, says *second primary*', 'Server::is_second_primary' => 1 ],
    [ 'a possible one gets no score',          'FirstAid::run, exit 0', 'Server::is_second_primary' => undef ],
    [ 'a second primary is not started',       "exit 1, -$permit, says *second primary*", action('start'), 'data/tuchanka.promoted-by-hand' => '' ],
    [ 'a stop waits for first aid',            "pause, FirstAid::run, exit 0, -$permit", action('stop'), flock => [ 0, 1 ] ],
    [ 'a stop also works without the lock',    'FirstAid::run, exit 0, says WARNING*', action('stop'), TUCHANKA_RUN => 'no/run' ];

my $prepares = 'OwnUnit::move_in_background Server::make_run_directories FirstAid::repeat_monitor_if_it_hangs Supervision::supervise';
table \&agent => { acts => $prepares },
    [ 'what precedes a monitor',               "OwnUnit::*, *run_directories, *if_it_hangs, exit 0, +$permit", @monitor ],
    [ 'what precedes a stop',                  '*run_directories, *supervise, exit 0', action('stop') ];

table \&agent => { action('start'), acts => 'Server::remove_foreign_conninfo() FollowPrimary::follow' },
    [ 'a start follows the VIP',               'Server::remove_foreign_conninfo(a vip), exit 0', settings('PRIMARY_ADDRESS_db=vip') ],
    [ 'a stop changes no setting',             'exit 0', settings('PRIMARY_ADDRESS_db=vip'), action('stop') ],
    [ 'an adopted cluster keeps its setting',  'exit 0' ],
    [ 'without a VIP the primary is named',    'FollowPrimary::follow, *(a no VIP), exit 0', settings( 'NO_VIP_db=yes', 'SLOTS_db=a:x,b:y,c:z' ) ];

table \&agent => { action('monitor'), OCF_RESKEY_maxlag => 3, 'Server::find_status' => 8, 'Collation::list_differing_nodes' => list(), acts => 'Scores::update() Scores::end_wait' },
    [ 'a primary sets the scores by maxlag',   'Scores::update(3), exit 8' ],
    [ 'unless the settings have their own',    'Scores::update(7), exit 8', settings('MAX_LAG_db=7') ],
    [ 'a standby sets none',                   "exit 0, +$permit", 'Server::find_status' => 0, @monitor ],
    [ 'unless it waits for the others',        "Scores::end_wait, exit 0, +$permit", 'Server::find_status' => 0, @monitor, 'run/db.alone' => "b\n" ];

table \&agent => { @monitor, acts => 'Server::find_status alarm()', 'Server::is_second_primary' => 1 }, [ 'no alarm outlives a monitor', 'alarm(0), exit 1, says *' ];

table \&agent => { acts => 'Server::mark_standby Server::permit_archiving' },
    [ 'a started copy archives nothing',       'Server::mark_standby, exit 0',             action('start') ],
    [ 'nor does an adopted standby',           "Server::mark_standby, exit 0, +$permit",   @monitor ],
    [ 'a promoted copy archives',              'Server::permit_archiving, exit 0',           action('promote') ],
    [ 'and so does an adopted primary',        "Server::permit_archiving, exit 8, +$permit", @monitor, 'Server::find_status' => 8, meta_role => 'Promoted' ],
    [ 'but no unexpected primary',             "exit 8, +$permit",                         @monitor, 'Server::find_status' => 8 ];

table \&agent => { action('start'), fork => 0, TUCHANKA_REJOIN => 'rejoin', 'rejoin/wanted' => '', acts => '' },
    [ 'a failure wakes the rejoin',            'exec(systemctl start *rejoin*)', 'Postmaster::start_standby' => 1 ],
    [ 'a success does not',                    'exit 0' ],
    [ 'nor does a node without the rejoin',    'exit 1', 'Postmaster::start_standby' => 1, TUCHANKA_REJOIN => 'none' ];

my $steps = 'Postmaster::start_standby Election::check_promotion Pair::allow_promotion Pair::await_standby Postmaster::promote Switchover::note_promotion Server::fetch_rows()';
table \&agent => { @copies, @standby, action('promote'), acts => $steps },
    [ 'the election precedes the keeper',      'Election::*, Pair::*, *promote, exit 0', @pair ],
    [ 'a child requests a checkpoint',         'Election::*, *promote, *(CHECKPOINT *), exit 0', fork => 0 ],
    [ 'a pair is synchronous before that',     'Election::*, Pair::allow*, *promote, Pair::await_standby, *(CHECKPOINT *), exit 0', fork => 0, @pair, 'Election::list_rivals' => 1 ],
    [ 'unless the other copy is lost',         'Election::*, Pair::allow*, *promote, *(CHECKPOINT *), exit 0', fork => 0, @pair, 'Election::list_rivals' => 0 ],
    [ 'another collation version is refused',  'exit 1, says *differs', @pair, './data.other-collation' => '', 'Collation::check_promotion' => 'differs' ],
    [ 'the sole copy holds no election',       'Pair::*, *promote, exit 0', @pair, 'Pair::is_sole' => 1 ],
    [ 'nor does a switchover',                 'Pair::*, *promote, *note_promotion, exit 0', @pair, 'Switchover::begin_action' => 1 ],
    [ 'a stopped server is started first',     '*start_standby, Election::*, *promote, exit 0', readlink => undef ],
    [ 'unless that fails',                     '*start_standby, exit 1', readlink => undef, 'Postmaster::start_standby' => 1 ],
    [ 'a primary stays as it is',              'exit 0', 'Server::is_standby' => 0 ],
    [ 'in a pair, only if the keeper agrees',  'Pair::*, exit 0', @pair, 'Server::is_standby' => 0 ],
    [ 'not without free space',                'exit 4', 'FirstAid::check_promotion' => 4 ],
    [ 'not without the last record',           'exit 1, says *lacks', 'LastRecord::check_promotion' => 'it lacks' ],
    [ 'not after a lost election',             'Election::*, exit 1, says *more', 'Election::check_promotion' => 'b has more' ];

table \&agent => { @copies, acts => 'LastRecord::begin_demotion Pair::note_demotion() Pair::note_stop Pair::offer_standby', 'LastRecord::end_demotion' => list( 1, 200 ) },
    [ 'a demotion notes the last record',      'LastRecord::begin_demotion, exit 0', action('demote') ],
    [ 'the keeper is told of a demotion',      'LastRecord::begin_demotion, Pair::note_demotion(1 200), exit 0', @pair, action('demote') ],
    [ 'the keeper is told of a stop',          'Pair::note_stop, exit 0', @pair, action('stop') ],
    [ 'but not of a failed stop',              'exit 1, says *', @pair, action('stop'), 'Postmaster::stop' => 0 ],
    [ 'a monitor offers the standby',          "Pair::offer_standby, exit 0, +$permit", @pair, @monitor ];

table \&agent => { @copies, acts => 'Switchover::handle_notification Switchover::begin_action' },
    [ 'other notifications keep the note of a switchover', 'exit 0', notify(qw(post demote)) ],
    [ 'a stop removes that note',              'Switchover::begin_action, exit 0', action('stop') ];

table \&agent => { acts => 'Server::find_status flock Postmaster::stop', 'FirstAid::run' => list( 1, 4 ) },
    [ 'first aid can end a stop',              'flock, exit 4', action('stop') ],
    [ 'first aid can end a demotion',          'flock, exit 4', action('demote') ],
    [ 'a probe finds a second primary',        'flock, exit 1, says *second primary*', action('monitor'), 'Server::is_second_primary' => 1 ],
    [ 'a crash that first aid leaves is reported', 'flock, *find_status, exit 9', @monitor, 'FirstAid::run' => list( 0, 0, 1 ), 'Server::find_status' => 9 ],
    [ 'a monitor with a permit takes no lock', 'exit 4', @monitor, $permit => '' ];

my @offer = ( 'run/sealed-db' => '', 'run/db.offered' => '', 'Pair::allow_promotion' => 1, meta_notify_promote_uname => 'a' );
table \&agent => { @offer, action('monitor'), 'Server::find_status' => 7, acts => 'system() Pair::allow_promotion Postmaster::promote' },
    [ 'an offered primary counts as a standby', 'exit 0' ],
    [ 'a server that has resumed is taken over', 'system(*seal open *), exit 8', 'run/sealed-db' => "SEALED_RESUMED=1\n", 'Server::find_status' => 8 ],
    [ 'the keeper is asked before a primary',   'Pair::allow_promotion, system(*seal open *), system(logger *writable*), exit 0', action('promote') ],
    [ 'a dead one is promoted as usual',        '*, system(*open *), system(*drop *), Postmaster::promote, exit 0', action('promote'), system => [ 1, 0 ] ],
    [ 'a start by hand finds a crashed copy',   'system(*seal drop *), exit 7', 'run/db.offered' => undef ],
    [ 'an offer expires',                       'system(*seal drop *), exit 7', 'run/db.offered' => [ '', 60 ] ],
    [ 'the promotion of the peer ends it',      'system(*seal drop *), exit 0', notify(qw(post promote)), meta_notify_promote_uname => 'b' ],
    [ 'a stop fails if the server stays',       'system(*seal drop *), exit 1, says *does not end', action('stop'), system => 1 ];

my @crashed = ( 'run/db.crash-failover' => '', 'CrashFailover::end_recovery' => list( 800, 1, 900 ), 'Postmaster::make_standby' => 0, @pair );
table \&agent => { action('demote'), @crashed, fork => 0, acts => 'LastRecord::announce_end() Postmaster::make_standby CrashFailover::clear_mark() Postmaster::start_standby' },
    [ 'a crashed primary is demoted at once', '*announce_end(1 900), exit 0', fork => 77 ],
    [ 'and then recovers as a standby',       '*, *make_standby, *clear_mark(800 1), *start_standby, exit 0', 'CrashFailover::clear_mark' => 1 ],
    [ 'unless it has diverged',               '*, *make_standby, *clear_mark*, exit 0', 'CrashFailover::clear_mark' => 0 ],
    [ 'which its monitor reports',            'exit 4, -run/db.diverged, says *needs a rewind', 'run/db.diverged' => '', @monitor, 'Pair::is_replaced' => 1, fork => 77 ],
    [ 'if the peer was promoted',             "exit 0, +$permit, -run/db.diverged", 'run/db.diverged' => '', @monitor ];
