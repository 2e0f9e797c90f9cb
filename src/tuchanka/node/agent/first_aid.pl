# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# First aid repairs a server in place, in the recurring monitor of ocf:tuchanka:pgsqlms.
#
# - A crashed server is restarted in its role. Crash recovery loses nothing, and takes a fraction of the time that Pacemaker
#   needs to demote, stop, start and promote.
# - A server is killed and restarted if it does not answer for FIRST_AID_HANG_S, if its shared memory was removed, or if its
#   walreceiver has received nothing for FIRST_AID_SILENT_S.
# - A primary that cannot write gets a hard error, so that Pacemaker moves it. Stalled storage has FIRST_AID_STORAGE_S to
#   recover, because most stalls (a path failover, a snapshot) cost less than fencing the node.
#
# A demotion or a stop kills a primary that cannot write, instead of waiting for an impossible checkpoint. Processes that wait
# for hung storage cannot be killed: then the action fails at once, and the node is fenced.
#
# postgres-watch also gives first aid between monitors, but only while the monitor's permit file exists. Every other action
# removes the permit, and waits for the instance's lock.
#
# If a standby can take over, a primary is restarted only once in FIRST_AID_AGAIN_S, and gives way if the rest of its crash recovery
# takes longer than FIRST_AID_HANG_S. What first aid cannot repair is left to Pacemaker.
package FirstAid;
use strict;
use warnings;
use Common;
require 'postmaster.pl';

my ( $HANG_S, $STORAGE_S, $SILENT_S, $AGAIN_S, $KILL_S ) = ( 5, 15, 13, 300, 2 );
my $HUNG_AGAIN_S = 0.5;    # the timeout for storage that hung less than a minute ago
my $MONITOR_S    = 2;      # the part of the monitor's timeout that is reserved for its own queries
my $WATCH_S      = 2;      # how long postgres-watch waits for the lock, and for the CIB
my $PROBE_FILE   = 'pgsql_tmp.first-aid';    # base backups, pg_rewind and pg_checksums skip such names
my ( $ACCEPTS, $REJECTS, $NO_ANSWER ) = ( 0, 1, 2 );    # the exit statuses of pg_isready(1)
my ( $KILLED, $LEFT_TO_PACEMAKER, $BUSY, $MAY_START ) = 100 .. 103;    # results beside the OCF statuses

my $BEGAN      = $ENV{TUCHANKA_BEGAN} // read_clock();
my $TIMEOUT_MS = read_meta('timeout') || 20_000;
my $stalled_s;    # for how long the last test write has not returned
my $lock;    # the instance's open lock file, if it has one

sub configure {
    my (%settings) = @_;
    $HANG_S    = $settings{FIRST_AID_HANG_S}    // $HANG_S;
    $STORAGE_S = $settings{FIRST_AID_STORAGE_S} // $STORAGE_S;
    $SILENT_S  = $settings{FIRST_AID_SILENT_S}  // $SILENT_S;
    $AGAIN_S   = $settings{FIRST_AID_AGAIN_S}   // $AGAIN_S;
    $KILL_S    = $HANG_S / 3 if $HANG_S / 3 > $KILL_S;    # a server that may answer slowly may also exit slowly
    return;
}

# --- In the agent's actions

# Returns whether the action ends here, its OCF status in that case, and whether a failure is left to Pacemaker.
sub run {
    ( my $action, $lock ) = @_;
    my $status = $action eq 'monitor' ? examine_server() : run_as_user( sub { prepare_stop($action) } );
    return ( 0, $OK, $status == $LEFT_TO_PACEMAKER )          if $status == $OK || $status == $LEFT_TO_PACEMAKER;
    return ( 1, -e $STANDBY_SIGNAL ? $OK : $RUNNING_PRIMARY ) if $status == $BUSY;
    return ( 1, $status )                                     if $status != $KILLED;

    # Pacemaker keeps only the last failure. After a soft error, it might promote this copy again.
    return ( 1, $action eq 'stop' ? $OK : $ERR_PERM );
}

sub examine_server {
    my $refusal = needs_write_test() && check_storage( "the primary can't write", $STORAGE_S );
    return $refusal if $refusal;
    my ( $postmaster, $deadline ) = ( find_postmaster(), measure_elapsed() + 0.9 * $HANG_S );
    my $answer = log_in_or_ping($deadline);
    my $hang   = measure_elapsed() > $deadline ? "does not answer for $HANG_S s" : '';
    $hang ||= describe_lost_memory() || describe_silent_walreceiver() if $answer == $ACCEPTS;
    return $OK if !$hang && $answer == $ACCEPTS;
    Server::close_session();
    return restart_after( sub { repair_server( $postmaster, $answer, $hang ) } );
}

# Returns pg_isready's status. The program itself runs only if the login for the monitor's session fails before the deadline.
sub log_in_or_ping {
    my ($deadline) = @_;
    return $ACCEPTS   if Server::open_session($HANG_S);
    return $NO_ANSWER if measure_elapsed() > $deadline;
    return run_as_user( sub { ping_server($HANG_S) } );
}

# Arguments: the postmaster that was examined, its answer, and how it hangs, if it does.
sub repair_server {
    my ( $examined, $answer, $hang ) = @_;
    return give_way() if !$hang && $answer == $REJECTS && has_successor() && !wait_for_recovery();
    wait_for_lock( measure_remaining() ) or return $OK;    # postgres-watch may be restarting the server
    my $postmaster = find_postmaster();
    return $OK                           if !$hang && ( $answer != $NO_ANSWER || $postmaster );    # it is starting or stopping
    return prepare_start('has crashed')  if !$postmaster;
    return $OK                           if $postmaster != $examined;                              # it has just been restarted
    return $BUSY                         if $answer != $ACCEPTS && is_busy($postmaster);
    log_aid( "$hang: killing it", $answer == $ACCEPTS ? 'hang' : "hang waited_s=$HANG_S" );
    return prepare_start('');
}

# The monitor's queries have no timeout. If the server begins to hang during them, the monitor is repeated once, and finds the hang.
sub repeat_monitor_if_it_hangs {
    return if $ENV{TUCHANKA_BEGAN};
    $ENV{TUCHANKA_BEGAN} = $BEGAN;
    $SIG{ALRM} = sub { exec $^X, $0, @ARGV };
    alarm $HANG_S;
    return;
}

# Before a demotion or a stop: kills what is left of a crashed server, and a primary that cannot write.
sub prepare_stop {
    my ($action) = @_;
    my $error = needs_write_test() && find_write_error();
    return $OK if !$error && find_postmaster();
    log_aid( "can't write to $DATA: $error; killing it instead of stopping it", name_write_error($error) ) if $error;
    my $is_gone = kill_server( $error && has_hung_lately() ? $HUNG_AGAIN_S : $KILL_S );
    return refuse( $ERR_GENERIC, 'its processes wait for storage that hangs, and do not end' ) if !$is_gone;
    return $OK if !$error && $action eq 'demote';    # the demotion starts it as a standby
    return $KILLED;
}

# A standby can wait for free space, but its promotion would only time out. Returns the OCF status.
sub check_promotion {
    ($lock) = @_;
    return check_storage( 'no primary can write', $HANG_S ) || check_wal_space();
}

# A promotion copies a WAL segment. A primary that has crashed for lack of that space can still write the small probe.
sub check_wal_space {
    my ($segment) = glob "$WAL/" . '?' x 24 or return $OK;
    my ( $blocks, $block_bytes ) = read_output( qw(stat -f -c), '%a %S', $WAL ) =~ /^(\d+) (\d+)$/ or return $OK;
    return $OK if $blocks * $block_bytes >= ( -s $segment || 0 );
    return refuse( $ERR_PERM, "no primary can write a segment to $WAL: No space left on device" );
}

# --- For postgres-watch

# Restarts a postmaster that has "ended" or is "stopped", if Pacemaker's last action was a successful recurring monitor. A primary
# that is "recovering" may give way to its standby.
sub run_for_watch {
    my ($event) = @_;
    if ( $event eq 'recovering' ) {
        require 'crash_failover.pl';
        CrashFailover::consider() if is_managed();
        return $OK;
    }
    my $pid = read_recorded_pid();
    open $lock, '>', $LOCK_FILE or return $ERR_GENERIC;
    return $OK if !wait_for_lock($WATCH_S);
    return $OK if measure_age($PERMIT) * 1000 > ( read_meta('interval') || 0 ) + $TIMEOUT_MS;    # monitors no longer run
    return $OK if !is_managed();
    return restart_after( sub { repair_for_watch( $event, $pid ) }, $PERMIT );
}

sub repair_for_watch {
    my ( $event, $pid ) = @_;
    my $postmaster = find_postmaster();
    my $persists   = $event eq 'stopped' ? $postmaster == $pid && read_state($pid) =~ /^[Tt]$/ : !$postmaster;
    return $OK if !$persists;
    return $OK if needs_write_test() && find_write_error();    # the next monitor reports that
    return prepare_start( 'has crashed', $PERMIT ) if $event ne 'stopped';
    log_aid( 'hangs, suspended by a signal: killing it', 'hang' );
    return prepare_start( '', $PERMIT );
}

# Whether Pacemaker runs here, and nothing in the cluster is in maintenance or unmanaged.
sub is_managed {
    my $cib = qx{timeout --signal=KILL $WATCH_S cibadmin --query --local 2>/dev/null};
    return 0 if $? != 0;
    for my $nvpair ( $cib =~ /<nvpair\s([^>]*)>/g ) {
        my ( $name, $value ) = map { $nvpair =~ /\b$_="([^"]*)"/ ? $1 : '' } qw(name value);
        return 0 if $name =~ /^maintenance(?:-mode)?$/ && $value =~ /^(?:true|on|yes|y|1)$/i;
        return 0 if $name eq 'is-managed' && $value =~ /^(?:false|off|no|n|0)$/i;
    }
    return 1;
}

# --- Symptoms

sub make_ping_command { return ( "$BINDIR/pg_isready", '--quiet', '-h', $SOCKETS, '-p', $PORT, '-t', $_[0] ) }
sub ping_server       { return system( make_ping_command(@_) ) >> 8 }

# Whether a silent server is busy rather than hung. The slow login may have ended just now, so a new login is observed. On an idle
# machine, that login has reached its answer or its obstacle before the first look.
sub is_busy {
    my ($postmaster) = @_;
    my $ping = fork // return 1;
    if ( !$ping ) { exec make_ping_command($HANG_S) or CORE::exit $NO_ANSWER }
    pause(0.1);
    my $is_working = 0;
    for ( 1 .. 5 ) {
        last if $is_working = is_working($postmaster);
        pause(0.02);
    }
    kill 'KILL', $ping;
    waitpid $ping, 0;
    return $is_working || is_among( $?, $ACCEPTS << 8, $REJECTS << 8 );
}

# Whether the postmaster or a login waits for a CPU, a disk or another session's lock. A new process has the postmaster's title.
sub is_working {
    my ($postmaster) = @_;
    my $untitled = read_title($postmaster);
    for my $pid ( $postmaster, list_children($postmaster) ) {
        my $title = read_title($pid);
        next     if $title ne $untitled && $title !~ / (?:initializing|authentication|startup)(?: waiting)?$/;
        return 1 if $title =~ / waiting$/ || read_state($pid) =~ /^[RD]$/;
    }
    return 0;
}

# Server::read_role sets the variable before the monitor is repeated.
sub describe_lost_memory {
    return $ENV{TUCHANKA_LOST} ? 'refuses all connections: its files in /dev/shm were removed, by a job or by logind (RemoveIPC)' : '';
}

# A working walreceiver exits after wal_receiver_timeout, so one that is silent for longer hangs.
sub describe_silent_walreceiver {
    return '' if !-e $STANDBY_SIGNAL;
    my ($row) = Server::fetch_rows( 'SELECT extract(epoch FROM now() - last_msg_receipt_time)::int FROM pg_stat_wal_receiver', $HANG_S );
    return $row && $row->[0] > $SILENT_S ? "has a walreceiver that has heard nothing for $row->[0] s" : '';
}

# --- Restart, or failover

# Whether this is a primary that a standby can replace. The standby of a synchronous pair's sole copy is never promoted.
sub has_successor { return -e $SUCCESSORS && !-e $STANDBY_SIGNAL && !-e $SOLE_MARK }

# Returns whether the server accepts connections within FIRST_AID_HANG_S, or replays fast enough to end within that time.
sub wait_for_recovery {
    my ( $deadline, $first, $first_at ) = measure_elapsed() + $HANG_S;
    while ( measure_elapsed() < $deadline ) {
        return 0 if is_failing_over();
        return 1 if ping_server(1) == $ACCEPTS;
        my ( $replayed, $now ) = ( find_replayed(), measure_elapsed() );
        ( $first, $first_at ) = ( $replayed, $now ) if !$first;
        if ( $replayed > $first && $now > $first_at + 1 ) {
            my ($near_end) = Server::locate_last_segments( find_newest_timeline() ) or return 0;
            return ( $near_end - $replayed ) * ( $now - $first_at ) < ( $replayed - $first ) * $HANG_S;
        }
        pause(0.25);
    }
    return 0;
}

# Returns the LSN of the WAL file in the title of the startup process, or 0.
sub find_replayed {
    my ($name) = map { read_title($_) =~ /: startup .*\b([0-9A-F]{24})\b/ } list_children( find_postmaster() ) or return 0;
    return Server::locate_segment("$WAL/$name");
}

# Kills a primary in a long crash recovery if a standby has all its commits, so that Pacemaker promotes a standby. The
# recovery may end, and a client may commit, until the kill; so the WAL is read again after it.
sub give_way {
    return $BUSY if is_failing_over();
    my ( $standby, @position ) = find_caught_up_standby() or return $OK;
    wait_for_lock( measure_remaining() ) or return $OK;
    return $OK if ping_server(1) != $REJECTS;
    return $OK if !kill_server();
    if ( may_have_commit_after(@position) ) {
        log_aid( "may have a commit that the standby at $standby lacks, and is started again as it was", 'restarted' );
        return $MAY_START;
    }
    return refuse( $ERR_PERM, "the primary recovers for longer than $HANG_S s, and the standby at $standby has every commit", 'crash' );
}

# The demotion that crash_failover.pl has asked for waits for this monitor.
sub is_failing_over { return -e $FAILOVER_NOTE && require('crash_failover.pl') && CrashFailover::read_note() }

# Returns the address, the timeline and the LSN of a standby that has every commit of this server's WAL. The login is that of
# primary_conninfo.
sub find_caught_up_standby {
    my ($login) = Server::read_setting('primary_conninfo') =~ /(.*)$/;
    for my $standby ( grep { $_ ne '-' } read_lines($SUCCESSORS) ) {
        last if measure_remaining() < 5;    # the next monitor tries again
        my $conninfo = "$login host=$standby target_session_attrs=any connect_timeout=2";
        my ( undef, $timeline, $lsn ) = split /\|/, Server::query_other_node( $conninfo, 3, 'IDENTIFY_SYSTEM' );
        next if !$lsn || $timeline ne find_newest_timeline();
        return ( $standby, $timeline, $lsn ) if !may_have_commit_after( $timeline, $lsn );
    }
    return;
}

sub may_have_commit_after {
    my ( $timeline, $lsn ) = @_;
    my $wal = Server::read_wal( 3, $timeline, $lsn, '--rmgr=Transaction' );
    return $wal->{verdict} ne 'end' || $wal->{records} =~ /desc: (?:COMMIT|PREPARE|ABORT_PREPARED)/;
}

# Kills what is left of the server, and decides whether it is started again. If a permit is given, it has to exist still.
sub prepare_start {
    my ( $cause, $permit ) = @_;
    $cause &&= "$cause and ";
    if ( !kill_server() ) {
        touch_file($HUNG_STAMP);
        return refuse( $ERR_GENERIC, 'the processes of a server that hangs do not end', 'hang' );
    }
    return $OK if !is_in_state( $STARTING, $CRASH_RECOVERY, $ARCHIVE_RECOVERY, $IN_PRODUCTION );
    if ( record_restart() < $AGAIN_S && has_successor() ) {
        log_aid( "${cause}was helped less than $AGAIN_S s ago: Pacemaker recovers it this time", $cause ? 'crash' : 'hang' );
        return $LEFT_TO_PACEMAKER;
    }
    return $OK if defined $permit && !-e $permit;
    log_aid( "${cause}is started again as it was", $cause ? 'crash' : 'restarted' );
    return $MAY_START;
}

# Runs the repair, and starts the server in its role if the repair permits that. Once the new postmaster exists, a waiting
# action of Pacemaker goes first. The next monitor follows a long recovery.
sub restart_after {
    my ( $repair, $permit ) = @_;
    my $status = run_as_user($repair);
    return $status if $status != $MAY_START;
    my $deadline = measure_elapsed() + $HANG_S;

    # By this option in postmaster.opts, the keeper of a pair tells first aid from a start by hand.
    my @options = -e $PAIR_SETTINGS ? '-c tuchanka.first_aid=on' : ();
    Postmaster::start( sub { measure_elapsed() > $deadline || defined $permit && !-e $permit }, @options );
    return $OK;
}

# Records this restart, and returns the seconds since the previous restart.
sub record_restart {
    my $age_s = measure_age($AID_STAMP);
    touch_file($AID_STAMP);
    return $age_s;
}

sub kill_server { return Postmaster::kill_all( $_[0] // $KILL_S, measure_remaining() ) }

# --- Storage

sub has_hung_lately  { return measure_age($HUNG_STAMP) < 60 }
sub needs_write_test { return !-e $STANDBY_SIGNAL || has_hung_lately() }

# Returns a hard error, whose reason begins with the complaint, if the server's user cannot write.
sub check_storage {
    my ( $complaint, $timeout_s ) = @_;
    my $status = run_as_user( sub { my $error = find_write_error($timeout_s) or return $OK; refuse( $ERR_PERM, "$complaint to $DATA: $error" ) } );
    note_storage_failure() if $status == $ERR_PERM;
    return $status;
}

# Keeps the node from rejoining by itself. The note's directory exists only on such a node, and its disk may hang, too.
sub note_storage_failure {
    return if fork // 1;
    close $lock if $lock;
    detach();
    open my $file, '>', $STORAGE_NOTE or CORE::exit 0;
    sync_file( $file, find_parent($STORAGE_NOTE) );
    CORE::exit 0;
}

# Returns why a write to the data directory, or to a separate WAL disk, fails. A write may be late while others complete.
sub find_write_error {
    my $timeout_s = has_hung_lately() ? $HUNG_AGAIN_S : $_[0] // $HANG_S;
    my ( $data_disk, $wal_disk ) = map { ( stat "$_/." )[0] // 0 } $DATA, $WAL;
    my @probes  = map { start_probe($_) // return "$!" } $DATA, $wal_disk && $wal_disk != $data_disk ? $WAL : ();
    my $first_s = $timeout_s > 2 ? 1 : $timeout_s / 2;
    if ( my @late = wait_for_probes( $first_s, @probes ) ) {
        require 'storage_progress.pl';
        my @writers = grep { read_title($_) =~ /: (?:checkpointer|background writer|walwriter)\b/ } list_children( find_postmaster() );
        $_->{advances} = StorageProgress::watch( $_->{directory}, $_->{pid}, @writers ) for @late;
        if ( grep { !$_->{advances}->() } wait_for_probes( $timeout_s - $first_s, @late ) ) {
            touch_file($HUNG_STAMP);
            $stalled_s = $timeout_s;
            return "a write takes longer than $timeout_s s";
        }
    }
    return ( grep { $_ } map { $_->{error} } @probes )[0] // '';
}

# A child does the write, because a process that waits for hung storage cannot be killed.
sub start_probe {
    my ($directory) = @_;
    pipe my $answers, my $answer or return;
    my $pid = fork // return;
    if ( !$pid ) {
        close $_ for $answers, *STDIN, *STDOUT, *STDERR, $lock // ();    # the child may never exit
        syswrite $answer, write_probe_file($directory);
        CORE::exit 0;
    }
    close $answer;
    return { directory => $directory, pid => $pid, answers => $answers };
}

# Returns the probes that have not ended within so many seconds; the others get their error, which may be empty.
sub wait_for_probes {
    my ( $left_s, @probes ) = @_;
    for my $probe (@probes) {
        vec( my $readable = '', fileno $probe->{answers}, 1 ) = 1;
        ( my $found, $left_s ) = select $readable, undef, undef, $left_s;
        next if $found <= 0;
        sysread $probe->{answers}, $probe->{error}, 1000;
        waitpid $probe->{pid}, 0;
    }
    return grep { !defined $_->{error} } @probes;
}

# Returns the error, or an empty string.
sub write_probe_file {
    my ( $path, $file ) = "$_[0]/$PROBE_FILE";
    my $is_open = open $file, '>', $path;
    my $written = $is_open ? syswrite $file, "\0" x 65536 : undef;
    $! = $ENOSPC if defined $written && $written < 65536;    # a partial write sets no error
    my $error = ( $written // 0 ) == 65536 && sync_file($file) ? '' : "$!";
    $error .= ' for another file (df --inodes)' if !$is_open && $! == $ENOSPC;
    $error .= " in $WAL" if $error && $_[0] eq $WAL;
    unlink $path;
    return $error;
}

# --- Processes, time and messages

# Runs the work in a child as the server's user, and returns its status. Root could still write to a full disk.
sub run_as_user {
    my ($work) = @_;
    my $pid = fork // return $OK;
    if ( !$pid ) {
        my ( undef, undef, $uid, $gid ) = getpwnam $USER or exit $OK;    # a start reports a wrong user
        ( $(, $) ) = ( $gid, "$gid $gid" );
        ( $<, $> ) = ( $uid, $uid );
        exit( $> == $uid ? $work->() : $OK );
    }
    waitpid $pid, 0;
    return $? >> 8;
}

# Returns false if the instance's lock is still taken after so many seconds.
sub wait_for_lock {
    my $deadline = measure_elapsed() + $_[0];
    while ( defined $lock && !flock $lock, $LOCK_EX | $LOCK_NB ) {
        return 0 if measure_elapsed() > $deadline;
        pause(0.01);
    }
    return 1;
}

sub measure_elapsed   { return read_clock() - $BEGAN }
sub measure_remaining { return $TIMEOUT_MS / 1000 - $MONITOR_S - measure_elapsed() }
sub log_aid           { return log_warning( "first aid: the server $_[0]", $_[1] ) }
sub name_write_error  { return $_[0] =~ /No space left|quota exceeded/ ? 'disk-full' : 'storage-failed' . ( $stalled_s ? " waited_s=$stalled_s" : '' ) }

sub refuse {
    my ( $status, $reason, $kind ) = @_;
    log_aid( "can't be helped: $reason", $kind // name_write_error($reason) );
    return report_failure( $status, $reason );
}

1;
