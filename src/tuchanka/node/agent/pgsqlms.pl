#!/usr/bin/perl
# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# The resource agent ocf:tuchanka:pgsqlms, for a promotable clone of PostgreSQL with streaming replication. Each OCF action is
# one function below, which returns the action's exit status. The agent has the parameters and the scores of PAF
# (ocf:heartbeat:pgsqlms), so a running cluster can change from either agent to the other.
#
# The agent's parts are the files beside it; each is loaded when it is needed. README.md lists the settings.
package Agent;
use strict;
use warnings;
my $FOLDER;
BEGIN { push @INC, $FOLDER = $0 =~ m{^(/.*)/} ? $1 : do { require FindBin; no warnings 'once'; $FindBin::RealBin } }
use Common;

my %SETTINGS  = read_settings();
my %COPIES    = split /[:,]/, $SETTINGS{"COPIES_$INSTANCE"} // '';    # Corosync's node ID => node
my %ADDRESSES = split /[:,]/, $SETTINGS{"SLOTS_$INSTANCE"}  // '';    # node => address
my %SITES     = split /[:,]/, $SETTINGS{"SITES_$INSTANCE"}  // '';    # node => site
my $VIP       = $SETTINGS{"PRIMARY_ADDRESS_$INSTANCE"};
my $ACTION    = $ARGV[0] // '';
my $RECURS    = $ACTION eq 'monitor' && !!read_meta('interval');
my $OFFER_S   = 30;
my $MAX_LAG   = $SETTINGS{"MAX_LAG_$INSTANCE"} || $ENV{OCF_RESKEY_maxlag};

my $STREAM_FIRST = "$SOCKETS/$INSTANCE.stream-first";    # for pgbackrest-fetch

my $names_primary   = $SETTINGS{"NO_VIP_$INSTANCE"};
my $has_last_record = !!%COPIES;
my ( $is_pair, $lock );

sub load_parts { require "$_.pl" for @_; return 1 }

# --- The OCF actions

# Every copy starts as a standby.
sub start {
    begin_action();
    prepare_server(qw(postmaster scores));
    return report_failure( $ERR_GENERIC, "its data is not completely restored: see 'tuchanka restore $NODE'" ) if -e "$DATA.rewinding";
    return refuse_stray() if -e $STRAY_MARK;
    return report_failure( $ERR_GENERIC, "it was a primary outside the cluster: see 'tuchanka restore $NODE'" ) if may_have_diverged();
    my $address = $names_primary ? 'no VIP' : $VIP;    # without a VIP, every address in postgresql.auto.conf is wrong
    Server::remove_foreign_conninfo( $NODE, $address ) if defined $address;
    my $was_primary = is_in_state($SHUT_DOWN);
    my $status      = supervise( \&run_standby );
    return $status if $status != $OK;
    Server::mark_standby();
    if    ( $is_pair && Pair::is_sole() )                         { Pair::offer_standby() }
    elsif ( !Scores::withdraw_if_alone(%COPIES) && $was_primary ) { Scores::offer_former_primary() }
    return $OK;
}

# A standby that was promoted by hand may have the primary's timeline ID, and would stream despite its own WAL. A restore
# compares the WAL, and then creates standby.signal.
sub may_have_diverged {
    return -e $STANDBY_MARK && !-e $STANDBY_SIGNAL && grep { $_ ne $NODE } list_nodes('promoted'), list_nodes('promote');
}

sub run_standby {
    return validate() || Postmaster::start_standby() if !find_postmaster();
    return Server::is_standby() ? $OK : report_failure( $ERR_GENERIC, 'the server is already running as a primary' );
}

sub stop {
    begin_action();
    prepare_server('postmaster');
    unlink $STREAM_FIRST;
    my ( $is_done, $status ) = give_first_aid();
    return $status if $is_done;
    $status = supervise( \&stop_server );
    Pair::note_stop() if $is_pair && $status == $OK;
    return $status;
}

sub stop_server { return Postmaster::stop(@_) ? $OK : report_failure( $ERR_GENERIC, "the server's processes do not end" ) }

sub promote {
    my $has_all_wal = begin_action();
    prepare_server(qw(postmaster election last_record));
    unlink $STREAM_FIRST;
    load_first_aid();
    my $refusal = FirstAid::check_promotion($lock);
    return $refusal if $refusal;
    my $status = supervise( sub { promote_server($has_all_wal) } );
    return $status if $status != $OK;
    Server::permit_archiving();
    Switchover::note_promotion() if $has_all_wal;
    checkpoint_in_background();
    return $OK;
}

sub promote_server {
    my ($has_all_wal) = @_;
    if ( is_running_primary() ) {    # it may have been promoted by hand since the last monitor
        Pair::allow_promotion( \&Server::mark_stray ) if $is_pair;
        return $OK;
    }
    my $failure = run_standby();
    return $failure if $failure;
    my $objection = -e $COLLATION_MARK && load_parts('collation') && Collation::check_promotion();
    return report_failure( $ERR_GENERIC, $objection ) if $objection;
    my $quorum_rule = read_quorum_rule();
    if ( !$has_all_wal ) {
        my $reason = $has_last_record && LastRecord::check_promotion();
        $reason ||= Election::check_promotion($quorum_rule) if !( $is_pair && Pair::is_sole() );
        $reason ||= LastRecord::check_replay()              if $has_last_record;
        return report_failure( $ERR_GENERIC, $reason ) if $reason;
    }
    $objection = $quorum_rule && FailoverQuorum::reset_voters($quorum_rule);
    return report_failure( $ERR_GENERIC, $objection ) if $objection;
    Pair::allow_promotion()          if $is_pair;
    Switchover::announce_promotion() if $has_all_wal;
    return Postmaster::promote();
}

# Returns the rule of a synchronous instance with three or more copies, and a false value for any other instance.
sub read_quorum_rule { return keys %COPIES > 2 && load_parts('failover_quorum') && FailoverQuorum::read_rule() }

# The promotion's own checkpoint is spread over minutes. Until it ends, a crash replays all WAL since the standby's last
# restartpoint. The clients reconnect first, and so does a pair's standby: during an immediate checkpoint, the checkpointer
# reads no new synchronous_standby_names.
sub checkpoint_in_background {
    return if continue_in_background( $SETTINGS{CHECKPOINT_AFTER_S} // 2 ) // 1;
    Pair::await_standby() if $is_pair && Election::list_rivals();
    Server::fetch_rows( 'CHECKPOINT', 3600 );
    exit $OK;
}

sub demote {
    begin_action();
    prepare_server(qw(postmaster last_record));
    my @end = -e $FAILOVER_NOTE && load_parts('crash_failover') ? CrashFailover::end_recovery() : ();
    return demote_crashed(@end) if @end;
    my ( $is_done, $status ) = give_first_aid();
    return $status if $is_done;
    LastRecord::begin_demotion();
    $status = supervise( \&demote_server );
    return $status if !$has_last_record;
    my $limits_lag = $MAX_LAG && !Switchover::find_target();
    my @record     = LastRecord::end_demotion( $limits_lag, sort values %COPIES );
    Pair::note_demotion(@record) if $is_pair;
    return $status;
}

# The standby's promotion waits neither for an election nor for this copy's WAL to be read or replayed.
sub demote_crashed {
    my ( $fork, $timeline, $lsn ) = @_;
    Pair::note_demotion( LastRecord::announce_end( $timeline, $lsn, sort values %COPIES ) );
    return $OK if continue_in_background( $SETTINGS{PAF_ASIDE_S} // 0.3, 'with the lock' );
    my $failure    = Postmaster::make_standby();
    my $can_follow = CrashFailover::clear_mark( $fork, $timeline );
    Server::open_as_owner( '>', $STREAM_FIRST );
    return $failure || !$can_follow ? $failure : Postmaster::start_standby( sub { 1 } );
}

# PostgreSQL becomes a standby only by a restart. The promotion of another node does not wait for that start, unless this
# copy has crashed: then it may have more WAL than the other copy.
sub demote_server {
    return $OK if find_postmaster() && Server::is_standby();
    my $stops_next = is_among( $NODE, list_nodes('stop') );
    my $hands_over = $lock && !$stops_next && scalar list_nodes('promote');
    my $failure    = stop_server($hands_over);
    return $failure if $failure || $stops_next;
    if ( $hands_over && is_in_state($SHUT_DOWN) ) {
        return $OK if continue_in_background( $SETTINGS{PAF_ASIDE_S} // 0.3, 'with the lock' );
        alarm 600;    # nothing else supervises this process
        Postmaster::make_standby();    # for the monitors, while a slow archive_command delays the exit
        Postmaster::stop();
        alarm 0;
    }
    return Postmaster::start_standby();
}

# A failover waits for six notifications, but only those around a promotion need the server or Pacemaker.
sub notify {
    begin_action();
    my ( $kind, $promotes ) = ( read_notification(), read_meta('notify_operation') eq 'promote' );
    flush_vip_neighbour() if $promotes;
    FailoverQuorum::end_wait() if $kind eq 'post-start' && -e $AWAITED_MARK && load_parts('failover_quorum');
    update_standbys()          if $kind eq 'pre-stop'   && stays_primary();
    my $may_switch = $has_last_record && ( $promotes || $kind eq 'pre-demote' );
    return $OK if $may_switch && load_parts('switchover') && Switchover::handle_notification();
    return $OK if !$promotes || $kind eq 'pre-promote' && is_among( $NODE, list_nodes('promote') );

    # The VIP waits for this notification, and so must not wait for the start of a demoted copy.
    my $is_demoted = $kind eq 'post-promote' && is_among( $NODE, list_nodes('demote') );
    return $OK if $is_demoted && continue_in_background(0);
    prepare_server('election');
    return Election::publish_position() if $kind eq 'pre-promote';
    Election::clear_position() if !( $lock && continue_in_background( $SETTINGS{PAF_ASIDE_S} // 0.5, 'with the lock' ) );
    return $OK;
}

# A monitor without an interval. It gives no first aid.
sub probe {
    begin_action();
    prepare_server();
    return refuse_stray() if Server::is_second_primary($VIP);

    # Pacemaker gives the VIP to a primary that a probe finds. The mark shows that the cluster has not promoted this copy.
    Pair::allow_promotion( \&Server::mark_stray ) if $is_pair && -e $STANDBY_MARK && is_running_primary();
    return observe_server();
}

sub monitor {
    return $OK if -e $QUIET_MARK && load_parts('switchover') && Switchover::can_skip_monitor();
    pause(0.3) if !-e $PERMIT;    # after a change of role, the VIPs go first
    my $is_repeated = defined $ENV{TUCHANKA_BEGAN};
    begin_action();
    prepare_server();
    return report_failure( $ERR_PERM, 'it has crashed with unsent WAL, and needs a rewind' ) if unlink($DIVERGED_MARK) && Pair::is_replaced();
    Scores::end_wait(%COPIES) if -e $ALONE_MARK && load_parts('scores');
    Server::keep_session();
    my ( $is_done, $status, $is_left_to_pacemaker ) = give_first_aid();
    return $status if $is_done;
    FirstAid::repeat_monitor_if_it_hangs();
    my $is_stray = Server::is_second_primary($VIP);
    return refuse_stray() if $is_stray;
    $status = defined $is_stray ? observe_server() : $OK;    # while that is unknown, the copy counts as a standby
    alarm 0;
    Pair::offer_standby() if $is_pair && $status == $OK;
    return $status if $is_left_to_pacemaker || !defined $is_stray;

    if ( $status != $OK && $status != $RUNNING_PRIMARY ) {
        exec $^X, $0, @ARGV if !$is_repeated;    # a server that has failed just now gets first aid, too
        return $status;
    }
    my $permit = join '', map { "$_=$ENV{$_}\n" } grep { /^OCF_/ && $ENV{$_} !~ /\n/ } sort keys %ENV;
    replace_file( $PERMIT, $permit );
    Collation::update( $status == $RUNNING_PRIMARY, scalar is_streaming() ) if load_parts('collation');
    unlink $STREAM_FIRST       if -e $STREAM_FIRST && is_streaming();
    unlink $AWAITED_MARK       if -e $AWAITED_MARK && is_streaming();
    Server::mark_standby()     if $status == $OK;
    Server::permit_archiving() if $status == $RUNNING_PRIMARY && is_promoted_role();
    Server::note_successors()  if $status == $RUNNING_PRIMARY;
    WalSlots::maintain_in_background( $lock, %ADDRESSES{ grep { $_ ne $NODE } keys %ADDRESSES } ) if %ADDRESSES && load_parts('wal_slots');
    return $status;
}

sub is_streaming       { return grep { read_title($_) =~ /: walreceiver +streaming\b/ } list_children( find_postmaster() ) }
sub is_running_primary { return find_postmaster() && !Server::is_standby() }

sub observe_server {
    my $status = Server::find_status($RECURS);
    update_standbys() if $status == $RUNNING_PRIMARY && is_promoted_role();
    Scores::update( $MAX_LAG, Collation::list_differing_nodes() ) if $status == $RUNNING_PRIMARY && load_parts(qw(scores collation));
    return $status;
}

sub stays_primary { return is_among( $NODE, list_nodes('promoted') ) && !is_among( $NODE, list_nodes('demote'), list_nodes('stop') ) }

sub update_standbys {
    my $quorum_rule = read_quorum_rule() or return;
    return FailoverQuorum::update_standbys( $quorum_rule, %SITES );
}

sub validate { load_parts('validation'); return Validation::validate() }

# A sealed server that has resumed is taken over. A primary that the rejoin has only offered counts as a standby with all WAL,
# and its promotion resumes it. Anything else kills the server. Returns a status, or undef if the action has to run as usual.
sub handle_seal {
    return if !-e $SEAL_MARK || $ACTION eq 'validate-all';
    load_parts(qw(last_record pair));
    if ( read_file($SEAL_MARK) =~ /^SEALED_RESUMED=/m ) {
        return if !system "$FOLDER/seal", 'open', $SEAL_MARK;
    }
    elsif ( abs( measure_age($SEAL_OFFER) ) < $OFFER_S && !grep { $_ ne $NODE } list_nodes('promote') ) {
        Pair::offer_standby() if $RECURS;
        return $OK            if is_among( $ACTION, qw(monitor notify) );
        if ( $ACTION eq 'promote' && Pair::allow_promotion() && !system "$FOLDER/seal", 'open', $SEAL_MARK ) {
            log_warning( 'the sealed primary continues with its buffers', 'writable' );
            return $OK;
        }
    }
    return system( "$FOLDER/seal", 'drop', $SEAL_MARK ) ? report_failure( $ERR_GENERIC, 'the sealed server does not end' ) : undef;
}

# --- Steps that several actions share

# postgres-watch gives first aid only while the permit file of a recurring monitor exists, so all other actions remove it.
# Returns whether this action promotes the target of a switchover, which has all WAL.
sub begin_action {
    unlink $PERMIT        if !$RECURS;
    unlink $DIVERGED_MARK if is_among( $ACTION, qw(start stop promote) );
    if ( $names_primary && keys %ADDRESSES > 2 ) {
        load_parts(qw(server follow_primary));
        FollowPrimary::follow( $RECURS ? 'recurring monitor' : $ACTION, %ADDRESSES );
    }
    return 0 if !$has_last_record || is_among( $ACTION, qw(monitor notify) );
    return load_parts('switchover') && Switchover::begin_action($ACTION);
}

# Exits unless the server and the data are the instance's own. Then takes the lock, and loads the given parts.
sub prepare_server {
    load_parts('identity');
    if ( defined( my $status = Identity::check( $ACTION, $RECURS ) ) ) {
        unlink $PERMIT;
        exit $status;
    }
    OwnUnit::move_in_background( !$RECURS ) if ( $RECURS || $ACTION eq 'start' ) && load_parts('own_unit');
    $is_pair = $ACTION ne 'notify' && -e $PAIR_SETTINGS;
    load_parts( 'server', @_, $is_pair ? qw(last_record pair) : () );
    Server::make_run_directories();
    $lock = take_lock();
    return;
}

# Waits until first aid, or the background part of an earlier action, has ended. Returns the open lock file.
sub take_lock {
    mkdir $RUN;
    my $file;
    if ( !open $file, '>', $LOCK_FILE ) {
        print STDERR "WARNING: cannot write $LOCK_FILE: $!\n";
        return;
    }
    my $elects_successor = $ACTION eq 'notify' && read_meta('notify_type') eq 'pre' && is_among( $NODE, list_nodes('demote') );
    return $file if $RECURS ? -e $PERMIT : $elects_successor;
    my $deadline = time + ( $SETTINGS{FIRST_AID_HANG_S} // 5 ) + 4;    # for first aid's test write, kill and start
    pause(0.01) until flock( $file, $LOCK_EX | $LOCK_NB ) || time > $deadline;
    return $file;
}

sub load_first_aid {
    load_parts('first_aid');
    FirstAid::configure(%SETTINGS);
    return;
}

sub give_first_aid {
    load_first_aid();
    return FirstAid::run( $ACTION, $lock );
}

sub supervise {
    my ($work) = @_;
    load_parts('supervision');
    return Supervision::supervise( $ACTION, $SETTINGS{ $ACTION eq 'promote' ? 'PROMOTE_STILL_S' : 'DEMOTE_STILL_S' } // 30, $work );
}

sub refuse_stray {
    Server::mark_stray();
    return report_failure( $ERR_GENERIC, "it was made a second primary by hand: see 'tuchanka restore $NODE'" );
}

# The automatic rejoin records any damage that the server has logged, before a reset can remove the journal.
sub wake_rejoin {
    return if !-d find_parent($STORAGE_NOTE) || ( fork // 1 );
    detach();
    close $lock if $lock;
    exec qw(systemctl start --no-block tuchanka-rejoin.service) or exit;
}

# Returns true to the action, false to a child after a delay, and undef without a child. The next action waits for a child
# that keeps the lock.
sub continue_in_background {
    my ( $delay_s, $keeps_lock ) = @_;
    return 1 if fork // return;
    detach();
    close $lock if $lock && !$keeps_lock;
    pause($delay_s);
    return 0;
}

# With the old ARP entry, a standby would connect to a node that may be dead, and retry a second later. Without the entry,
# the kernel sends the waiting packets as soon as the VIP's new node announces itself (arp(7)).
sub flush_vip_neighbour { return defined $VIP && system 'ip', 'neigh', 'flush', 'to', $VIP }

sub describe { print read_file("$FOLDER/metadata.xml") || return $ERR_INSTALLED; return $OK }

sub list_methods {
    my %actions = map { $_ => 1 } read_file("$FOLDER/metadata.xml") =~ /<action name="([^"]+)"/g;
    print map { "$_\n" } sort keys %actions;
    return $OK;
}

# Each action reads the parameters anew, so a reload has nothing to do.
sub run_action {
    return describe()     if $ACTION eq 'meta-data';
    return list_methods() if is_among( $ACTION, qw(methods usage help) );
    return $OK            if $ACTION eq 'reload';
    my %actions = ( start => \&start, stop => \&stop, promote => \&promote, demote => \&demote, notify => \&notify );
    @actions{qw(monitor validate-all)} = ( $RECURS ? \&monitor : \&probe, \&validate );
    my $action = $actions{$ACTION} // return report_failure( $ERR_UNIMPLEMENTED, "there is no action '$ACTION': run '$0 methods'" );
    raise_priority(0);    # Pacemaker starts every agent with the normal priority
    ($NODE) = qx{crm_node --name 2>/dev/null || uname -n} =~ /(\S*)/ if !$NODE;    # in a call by hand

    # Perl would exit with the last errno, which Pacemaker could take for "not running".
    my $status = eval { handle_seal() // $action->() } // report_failure( $ERR_GENERIC, 'the agent has failed: ' . $@ =~ s/\n.*//sr );
    alarm 0;    # Perl removes the signal's handler when it exits
    Server::close_session() if $INC{'server.pl'};
    wake_rejoin()           if !is_among( $status, $OK, $NOT_RUNNING, $RUNNING_PRIMARY );
    return $status;
}

exit run_action();
