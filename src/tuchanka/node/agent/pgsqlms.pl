#!/usr/bin/perl
# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# The resource agent ocf:tuchanka:pgsqlms: PAF (ocf:heartbeat:pgsqlms) with first aid, a corrected election, and less work
# while a failover waits. Each OCF action is one function below, which returns the action's exit status.
#
# The agent runs paf.pl, which is PAF with the changes of patch_paf.pl. It has three actions beside those of OCF:
#
#   install           generates paf.pl from the packaged PAF; an unknown PAF is refused, and paf.pl stays as it is
#   check             tests whether the packaged PAF is known, and changes nothing
#   check-positions   also tests whether the election counts WAL that was fetched from an archive
#
# The agent's parts are the files beside it; each is loaded when it is needed. README.md lists the settings.
package Agent;
use strict;
use warnings;
my $FOLDER;
BEGIN { push @INC, $FOLDER = $0 =~ m{^(/.*)/} ? $1 : do { require FindBin; no warnings 'once'; $FindBin::RealBin } }
use Common;

my ( $PAF, $PATCH ) = map { "$FOLDER/$_.pl" } qw(paf patch_paf);
my %SETTINGS = map { /^(\w+)=(.*?)\s*$/ } read_lines( $ENV{TUCHANKA_HELPERS_CONF} // '/etc/tuchanka/helpers.conf' );
my %COPIES    = split /[:,]/, $SETTINGS{"COPIES_$INSTANCE"} // '';    # Corosync's node ID => node
my %ADDRESSES = split /[:,]/, $SETTINGS{"SLOTS_$INSTANCE"}  // '';    # node => address
my $VIP       = $SETTINGS{"PRIMARY_ADDRESS_$INSTANCE"};
my $ACTION    = $ARGV[0] // '';
my $RECURS    = $ACTION eq 'monitor' && !!read_meta('interval');

# paf.pl reads the variables that are declared with "our".
our $has_first_aid = is_enabled('FIRST_AID')     && has_part('server') && has_part('first_aid');
our $has_shortcuts = is_enabled('PAF_SHORTCUTS') && has_part('server') && has_part('paf_shortcuts');
our $has_order     = is_enabled('PAF_ORDER');
our $skips_debug   = $has_shortcuts && ( $ENV{HA_debug} // '' ) eq '0';
our ( $is_pair, $lock );
my $has_watch       = $has_first_aid   && is_enabled('POSTGRES_WATCH');
my $names_primary   = $has_first_aid   && $SETTINGS{"NO_VIP_$INSTANCE"} && has_part('follow_primary');
my $has_last_record = $has_first_aid   && %COPIES                       && has_part('last_record');
my $has_switchover  = $has_last_record && $has_shortcuts                && has_part('switchover');
my ( $paf_pid, $paf_status );

sub is_enabled { return ( $SETTINGS{ $_[0] } // 'yes' ) ne 'no' }
sub has_part   { return -e "$FOLDER/$_[0].pl" }
sub load_part  { return has_part( $_[0] ) && require "$_[0].pl" }

# --- The OCF actions

sub start {
    begin_action();
    prepare_server();
    return report_failure( $ERR_GENERIC, "its data is not completely restored: see 'tuchanka restore'" ) if -e "$DATA.rewinding";
    if ($has_first_aid) {
        return refuse_stray() if -e $STRAY_MARK;
        my $address = $names_primary ? 'no VIP' : $VIP;    # without a VIP, every address in postgresql.auto.conf is wrong
        Server::remove_foreign_conninfo( $NODE, $address ) if defined $address && $NODE;
    }
    my $status = supervise( \&run_paf );
    return $status if $status != $OK;
    Server::mark_standby() if $has_first_aid;
    if ( $is_pair && Pair::is_sole() ) { Pair::offer_standby() }
    else                               { withdraw_score_if_alone() }
    return $OK;
}

sub stop {
    begin_action();
    prepare_server();
    my ( $is_done, $status ) = give_first_aid();
    return $status if $is_done;
    $status = supervise( \&run_paf );
    Pair::note_stop() if $is_pair && $status == $OK;
    return $status;
}

sub promote {
    my $has_all_wal = begin_action();
    prepare_server();
    my $refusal = load_first_aid() && FirstAid::check_promotion($lock);
    return $refusal if $refusal;
    Server::unmark_standby() if $has_first_aid;
    if ($has_all_wal) {
        return supervise( sub { Pair::allow_promotion() if $is_pair; Switchover::promote() } );
    }
    my $reason = $has_last_record && load_part('last_record') && LastRecord::check_promotion();
    return report_failure( $ERR_GENERIC, $reason ) if $reason;
    return supervise( \&run_paf );
}

sub demote {
    begin_action();
    prepare_server();
    my ( $is_done, $status ) = give_first_aid();
    return $status                if $is_done;
    return supervise( \&run_paf ) if !$has_last_record;
    load_part('last_record');
    LastRecord::begin_demotion();
    $status = supervise( \&run_paf );
    my $limits_lag = read_max_lag() && !( $has_switchover && Switchover::find_target() );
    my @record     = LastRecord::end_demotion( $limits_lag, sort values %COPIES );
    Pair::note_demotion(@record) if $is_pair;
    return $status;
}

sub notify {
    begin_action();
    flush_vip_neighbour() if read_meta('notify_operation') eq 'promote';
    my $may_switch = $has_switchover && is_among( read_notification(), qw(pre-demote pre-promote post-promote) );
    return $OK if $may_switch    && load_part('switchover') && Switchover::handle_notification();
    return $OK if $has_shortcuts && is_ignored_by_paf();
    prepare_server();
    return $OK if $has_shortcuts && $lock && read_notification() eq 'post-promote' && continue_in_background(0.5);
    return run_paf();
}

# A monitor without an interval. It gives no first aid.
sub probe {
    begin_action();
    prepare_server();
    return refuse_stray() if $has_first_aid && Server::is_second_primary();
    return run_paf();
}

sub monitor {
    return $OK if -e $QUIET_MARK && load_part('switchover') && Switchover::can_skip_monitor();
    pause(0.3) if $has_watch && $has_shortcuts && !-e $PERMIT;    # after a change of role, the VIPs go first
    my $permit      = join '', map { "$_=$ENV{$_}\n" } grep { /^OCF_/ && $ENV{$_} !~ /\n/ } sort keys %ENV;    # PAF changes %ENV
    my $is_repeated = defined $ENV{TUCHANKA_BEGAN};
    begin_action();
    prepare_server();
    restore_score() if -e $ALONE_MARK;
    return run_paf() if !$has_first_aid;

    Server::keep_session();
    my ( $is_done, $status, $is_left_to_pacemaker ) = give_first_aid();
    return $status if $is_done;
    FirstAid::repeat_monitor_if_it_hangs();
    my $is_stray = Server::is_second_primary();
    return refuse_stray() if $is_stray;
    $status = defined $is_stray ? run_paf() : $OK;    # while that is unknown, the copy counts as a standby
    alarm 0;
    Pair::offer_standby() if $is_pair && $status == $OK;
    return $status if $is_left_to_pacemaker || !defined $is_stray;

    if ( $status != $OK && $status != $RUNNING_PRIMARY ) {
        exec $^X, $0, @ARGV if !$is_repeated;    # a server that failed during PAF's monitor gets first aid, too
        return $status;
    }
    replace_file( $PERMIT, $permit ) if $has_watch;
    Server::mark_standby()           if $status == $OK;
    Server::unmark_standby()         if $status == $RUNNING_PRIMARY && is_promoted_role();
    Server::note_successors()        if $status == $RUNNING_PRIMARY;
    WalSlots::maintain_in_background( $lock, %ADDRESSES{ grep { $_ ne $NODE } keys %ADDRESSES } ) if %ADDRESSES && load_part('wal_slots');
    return $status;
}

# --- Steps that several actions share

# postgres-watch gives first aid only while the permit file of a recurring monitor exists, so all other actions remove it.
# Returns whether this action promotes the target of a switchover, which has all WAL.
sub begin_action {
    unlink $PERMIT if !$RECURS;
    if ( $names_primary && keys %ADDRESSES > 2 ) {
        load_part($_) for qw(server follow_primary);
        FollowPrimary::follow( $RECURS ? 'recurring monitor' : $ACTION, %ADDRESSES );
    }
    return 0 if !$has_switchover || is_among( $ACTION, qw(monitor notify) );
    return load_part('switchover') && Switchover::begin_action($ACTION);
}

# Exits unless the server and the data are the instance's own. Then takes the lock, and loads what the action needs.
sub prepare_server {
    if ( load_part('identity') && defined( my $status = Identity::check( $ACTION, $RECURS ) ) ) {
        unlink $PERMIT;
        exit $status;
    }
    OwnUnit::move_in_background( !$RECURS ) if ( $RECURS || $ACTION eq 'start' ) && load_part('own_unit');
    load_paf_hooks();
    Server::make_run_directories() if $has_first_aid;
    $lock = take_lock()            if $has_watch || $has_shortcuts;
    Shortcuts::forget_election()   if $has_shortcuts && !is_among( $ACTION, qw(promote notify) );
    $is_pair = $ACTION ne 'notify' && -e $PAIR_SETTINGS;
    if ($is_pair) { require "$_.pl" for qw(server last_record pair) }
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
    return $file if $RECURS ? -e $PERMIT : $has_shortcuts && is_electing_own_successor();
    my $deadline = time + ( $SETTINGS{FIRST_AID_HANG_S} // 5 ) + 4;    # for first aid's test write, kill and start
    pause(0.01) until flock( $file, $LOCK_EX | $LOCK_NB ) || time > $deadline;
    return $file;
}

sub load_first_aid {
    return 0 if !$has_first_aid;
    load_part('first_aid');
    FirstAid::configure(%SETTINGS);
    return 1;
}

sub give_first_aid { return load_first_aid() ? FirstAid::run( $ACTION, $lock ) : () }

sub supervise {
    my ($work) = @_;
    return $work->() if !$has_first_aid;
    return Server::supervise( $ACTION, $SETTINGS{ $ACTION eq 'promote' ? 'PROMOTE_STILL_S' : 'DEMOTE_STILL_S' } // 30, $work );
}

sub refuse_stray {
    Server::mark_stray();
    return report_failure( $ERR_GENERIC, "it was made a second primary by hand: see 'tuchanka restore'" );
}

# The automatic rejoin records any damage that the server has logged, before a reset can remove the journal.
sub wake_rejoin {
    return if !-d find_parent($STORAGE_NOTE) || ( fork // 1 );
    detach();
    close $lock if $lock;
    exec qw(systemctl start --no-block tuchanka-rejoin.service) or exit;
}

# Returns true to the action, which ends, and false to a child after a delay. The next action waits for the child's lock.
sub continue_in_background {
    my ($delay_s) = @_;
    return 1 if fork // return 0;
    detach();
    pause( $SETTINGS{PAF_ASIDE_S} // $delay_s );
    return 0;
}

# With the old ARP entry, a standby would connect to a node that may be dead, and retry a second later. Without the entry,
# the kernel sends the waiting packets as soon as the VIP's new node announces itself (arp(7)).
sub flush_vip_neighbour { return defined $VIP && is_enabled('FORGET_ADDRESS') && system 'ip', 'neigh', 'flush', 'to', $VIP }

# --- A copy that starts without the other copies is not promoted

# Returns the nodes with a copy that Corosync has not seen since its start here: they may have newer data. Returns none if
# tuchanka's own commands have started the cluster, because they compare the copies first.
sub list_unseen_nodes {
    my ( $agreed, $began ) = map { ( stat $_ )[9] // 0 } "$RUN/start-agreed", $ENV{COROSYNC_PID} // '/run/corosync.pid';
    return if !%COPIES || !$NODE;
    return if $agreed && $agreed >= $began;
    my %seen = map { /^runtime\.members\.(\d+)\./ ? ( $1, 1 ) : () } qx{corosync-cmapctl runtime.members};
    delete @seen{ qx{corosync-cpgtool -d ,} =~ /^tuchanka-waiting,\d+,(\d+)/mg };    # these nodes run Corosync alone
    return map { $COPIES{$_} } grep { !$seen{$_} } sort keys %COPIES;
}

sub withdraw_score_if_alone {
    my @unseen = list_unseen_nodes() or return;
    open my $file, '>', $ALONE_MARK or return;
    print {$file} "@unseen\n";
    system make_score_command($NODE), '--delete';
    print STDERR "WARNING: $INSTANCE is not promoted: @unseen may have newer data, and was not seen since the start\n";
    return;
}

# The wait ends when all nodes were seen, or when the monitor of a primary has given this copy a score.
sub restore_score {
    my @unseen    = list_unseen_nodes();
    my @command   = make_score_command($NODE);
    my $has_score = qx{@command --query 2>/dev/null} =~ /\d/;
    return if @unseen && !$has_score;
    set_score( $NODE, 1 ) if !$has_score;
    return unlink $ALONE_MARK;
}

# --- PAF

# Whether PAF would do nothing about this notification. It acts around a promotion, and before this node's copy is recovered
# in place. PAF needs 0.1 s to find that out, and a failover waits for six notifications. patch_paf.pl verifies the rule.
sub is_ignored_by_paf {
    my $operation = read_meta('notify_operation');
    return 0 if !read_meta('notify_type') || !$operation || $operation eq 'promote';
    my $recovery = { 'pre-demote' => 'promote', 'pre-stop' => 'start' }->{ read_notification() } // return 1;
    my @listed   = grep { defined $ENV{"OCF_RESKEY_CRM_meta_notify_${_}_uname"} } $operation, $recovery;
    return $NODE && grep { !is_among( $NODE, list_nodes($_) ) } @listed;
}

# Whether this notification is the election of a successor for the primary that was just demoted on this node.
sub is_electing_own_successor {
    return read_notification() eq 'pre-promote' && is_among( $NODE, list_nodes('demote') ) && !is_among( $NODE, list_nodes('promote') );
}

sub can_skip_validation { return $has_first_aid && $RECURS || $has_shortcuts && is_among( $ACTION, qw(notify promote demote stop) ) }
sub read_max_lag        { return $SETTINGS{"MAX_LAG_$INSTANCE"} || $ENV{OCF_RESKEY_maxlag} }

sub load_paf_hooks {
    load_part('server')        if $has_first_aid || $has_shortcuts;
    load_part('paf_shortcuts') if $has_shortcuts;
    return;
}

# Runs the action in PAF, and returns PAF's exit status.
sub run_paf {
    no warnings 'once';
    load_paf_hooks();
    $ENV{OCF_RESKEY_maxlag} = read_max_lag() if read_max_lag();
    *OCF_Functions::system = \&Shortcuts::run_logger if $has_shortcuts;
    *main::exit            = \&leave_paf;
    $paf_pid               = $$;
    { package main; do $PAF }
    return $paf_status // report_failure( $ERR_GENERIC, 'PAF ended without a status: ' . ( $@ || $! ) =~ s/\n.*//sr );
}

# Replaces "exit" in PAF, so that run_paf returns. A child that PAF has forked really exits.
sub leave_paf : prototype(;$) {
    $paf_status = $_[0] // $OK;
    exit $paf_status if $$ != $paf_pid;
    die "PAF has ended\n";
}

# Runs "check" or "install" of patch_paf.pl, and returns the exit status.
sub patch_paf {
    my $status = system $^X, $PATCH, $_[0], find_parent( find_parent($FOLDER) );
    return $status && ( $status >> 8 || $ERR_GENERIC );
}

sub check_positions {
    return patch_paf('check') if $has_order;
    print STDERR "with PAF_ORDER=no, the election overlooks WAL from an archive\n";
    return $ERR_INSTALLED;
}

# An installation that has only copied the files, or was interrupted, is completed first. If that fails, an earlier paf.pl is
# still better than none: an agent that cannot stop its server has the node fenced.
sub run_action {
    return patch_paf($ACTION) if is_among( $ACTION, qw(check install) );
    return check_positions()  if $ACTION eq 'check-positions';
    my ( $generated, $wanted ) = map { ( stat $_ )[9] // -1 } $PAF, $PATCH;
    patch_paf('install') if $generated != $wanted;
    return report_failure( $ERR_INSTALLED, "$PAF is missing: run '$0 install'" ) if !-s $PAF;
    my %actions = ( start => \&start, stop => \&stop, promote => \&promote, demote => \&demote, notify => \&notify );
    $actions{monitor} = $RECURS ? \&monitor : \&probe;
    my $status = ( $actions{$ACTION} // \&run_paf )->();
    alarm 0;    # Perl removes the signal's handler when it exits
    Server::close_session() if $INC{'server.pl'};
    wake_rejoin() if $actions{$ACTION} && !is_among( $status, $OK, $NOT_RUNNING, $RUNNING_PRIMARY );
    return $status;
}

exit run_action();
