#!/usr/bin/perl
# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# The resource agent ocf:tuchanka:pgsqlms: PAF's own (ocf:heartbeat:pgsqlms), with first aid in its monitor, its order of
# standbys corrected, and without questions that it need not ask while a failover waits for it.
#
# The agent runs paf.pl, which is PAF with the changes of patch_paf.pl. It has three actions beside those of OCF:
#
#   install           generates paf.pl from the packaged PAF; an unknown PAF is refused, and paf.pl stays as it is
#   check             tests whether the packaged PAF is known, and changes nothing
#   check-positions   also tests whether the election counts WAL that was fetched from an archive
#
# With identity.pl beside it, it acts on no other server and no other data than the instance's own. With own_unit.pl, it
# moves the server into a systemd unit of its own. An instance with a file in /etc/tuchanka/pair is a synchronous pair, and
# needs pair.pl.
#
# Each other part can be switched off in /etc/tuchanka/helpers.conf, with NAME=no: FIRST_AID, POSTGRES_WATCH, PAF_ORDER,
# PAF_SHORTCUTS, FORGET_ADDRESS. The last needs to know the address: PRIMARY_ADDRESS_<instance>=<address>. Where
# COPIES_<instance>=<id in corosync>:<node>,… names the nodes with a copy, one that starts without the others isn't promoted.
use strict;
use warnings;

# What the modules Fcntl (flock(2) on Linux) and FindBin would say: to load them takes longer than most notifications do.
my ( $LOCK_EX, $LOCK_NB ) = ( 2, 4 );
my $tuchanka_run = $ENV{TUCHANKA_RUN} // '/run/tuchanka';
my $tuchanka_folder = $0 =~ m{^(/.*)/} ? $1 : do { require FindBin; no warnings 'once'; $FindBin::RealBin };

my %tuchanka_settings = tuchanka_settings( $ENV{TUCHANKA_HELPERS_CONF} // '/etc/tuchanka/helpers.conf' );

# Lines of NAME=value; without the file everything has its default.
sub tuchanka_settings {
    open my $file, '<', $_[0] or return;
    return map { /^(\w+)=(.*?)\s*$/ ? ( $1, $2 ) : () } readline $file;
}

sub tuchanka_does { return ( $tuchanka_settings{ $_[0] } // 'yes' ) ne 'no' }

# With these files beside the agent PAF is spared what it need not do, and a server is helped. Both ask the server.
my ( $tuchanka_server, $tuchanka_shortcuts, $tuchanka_aid ) =
    map { "$tuchanka_folder/$_.pl" } qw(server paf_shortcuts first_aid);
our $tuchanka_spares = tuchanka_does('PAF_SHORTCUTS') && -e $tuchanka_shortcuts && -e $tuchanka_server;
our $tuchanka_aids   = tuchanka_does('FIRST_AID') && -e $tuchanka_aid && -e $tuchanka_server;
our $tuchanka_orders = tuchanka_does('PAF_ORDER');
our $tuchanka_quiet  = $tuchanka_spares && ( $ENV{HA_debug} // '' ) eq '0';
my ( $tuchanka_paf, $tuchanka_patch ) = map { "$tuchanka_folder/$_.pl" } qw(paf patch_paf);
my $ERR_INSTALLED = 5;

# Runs "check" or "install", and returns the exit status.
sub tuchanka_patch_paf {
    my $status = system $^X, $tuchanka_patch, $_[0], $tuchanka_folder =~ s{(?:/[^/]+){2}$}{}r;
    return $status && ( $status >> 8 || 1 );
}

# Completes an installation that has only copied the files, or was interrupted. If that fails, an earlier paf.pl is still
# better than none: an agent that cannot stop its server has the node fenced.
sub tuchanka_complete_installation {
    my ( $generated, $wanted ) = map { ( stat $_ )[9] // -1 } $tuchanka_paf, $tuchanka_patch;
    tuchanka_patch_paf('install') if $generated != $wanted;
    return                        if -s $tuchanka_paf;
    print STDERR "ocf-exit-reason:$tuchanka_paf is missing: run '$0 install'\n";
    exit $ERR_INSTALLED;
}

sub tuchanka_skips_validation {
    return 1 if $tuchanka_aids && $ENV{OCF_RESKEY_CRM_meta_interval};
    return $tuchanka_spares && $ARGV[0] =~ /^(?:notify|promote|demote|stop)$/;
}

# Whether this is the election of a primary's successor, on the node of that primary, which was demoted for it.
sub tuchanka_gives_way {
    my ( $type, $operation, $here, $demoted, $promoted ) =
        map { $ENV{"OCF_RESKEY_CRM_meta_$_"} // '' }
        qw(notify_type notify_operation on_node notify_demote_uname notify_promote_uname);
    return "$type-$operation" eq 'pre-promote'
        && ( grep { $_ eq $here } split ' ', $demoted ) && !grep { $_ eq $here } split ' ', $promoted;
}

# Goes on beside Pacemaker, which needn't wait; whatever it asks next waits for the lock, which this holds until it ends.
sub tuchanka_step_aside {
    my ($after_s) = @_;
    my $pid = fork // return;
    exit 0 if $pid;
    open STDIN,  '<', '/dev/null';
    open STDOUT, '>', '/dev/null';
    open STDERR, '>', '/dev/null';
    setpgrp;
    select undef, undef, undef, $tuchanka_settings{PAF_ASIDE_S} // $after_s;
    return;
}

# Whether PAF does nothing about this notification: it names only some kinds of them, and about a demotion and a stop
# only those of its own node matter to it, and only where the node is promoted or started again. To find that out costs PAF
# 0.1 s each time, and a failover waits for six of them on every node, one after the other; where a server is in crash
# recovery, PAF waits for the end of that. patch_paf.pl verifies that PAF is written in this way.
sub tuchanka_ignores {
    my ( $type, $operation, $here ) = map { $ENV{"OCF_RESKEY_CRM_meta_$_"} // '' } qw(notify_type notify_operation on_node);
    return 0 if !$type || !$operation || $operation eq 'promote';
    my $recovery = { 'pre-demote' => 'promote', 'pre-stop' => 'start' }->{"$type-$operation"} // return 1;
    for my $nodes ( map { $ENV{"OCF_RESKEY_CRM_meta_notify_${_}_uname"} // () } $operation, $recovery ) {
        return 1 if $here && !grep { $_ eq $here } split ' ', $nodes;
    }
    return 0;
}

# Forgets which node the primary's address was on. A standby that connects while the address moves would reach for a
# node that may be dead, and again a second later. Like this the kernel asks for the address, and what waits for the
# answer is sent the moment the new holder announces itself (arp(7)).
sub tuchanka_forget_address {
    my ($instance) = ( $ENV{OCF_RESOURCE_INSTANCE} // '' ) =~ /^([^:]+)/;
    my $address = $tuchanka_settings{ 'PRIMARY_ADDRESS_' . ( $instance // '' ) };
    system 'ip', 'neigh', 'flush', 'to', $address if defined $address;
    return;
}

# With the watch over the servers first aid may be at work outside of an action, and only while a permit lies: a recurring
# monitor that found the server well writes it. Every other action takes it away, and waits until first aid, or what has
# stepped aside, has ended; so does the first monitor after one.
sub tuchanka_lock {
    my ( $place, $waits ) = @_;
    mkdir $place =~ s{/[^/]*$}{}r;
    my $lock;
    if ( !open $lock, '>', "$place.lock" ) {
        print STDERR "WARNING: cannot write $place.lock: $!\n";
        return;
    }
    my $end = time + ( $tuchanka_settings{FIRST_AID_HANG_S} // 5 ) + 4;    # the write that it tries, the killing, the start
    until ( !$waits || flock( $lock, $LOCK_EX | $LOCK_NB ) || time > $end ) {
        select undef, undef, undef, 0.01;
    }
    return $lock;
}

# What Pacemaker passed is all that the watch knows of the instance.
sub tuchanka_permit {
    my ( $place, %passed ) = @_;
    open my $file, '>', "$place.permit.new" or return;
    print {$file} map { "$_=$passed{$_}\n" } grep { $passed{$_} !~ /\n/ } sort keys %passed;
    close $file and rename "$place.permit.new", "$place.permit";
    return;
}

# The nodes with a copy that corosync has not seen since it started here: one of them may have written since. None, where
# tuchanka's own commands began it: they compare the copies, and ask an administrator about those that are away.
sub tuchanka_unseen {
    my ($instance) = @_;
    my %copies = map { split /:/ } split /,/, $tuchanka_settings{"COPIES_$instance"} // '';
    my ( $agreed, $began ) = map { ( stat $_ )[9] // 0 } "$tuchanka_run/start-agreed", $ENV{COROSYNC_PID} // '/run/corosync.pid';
    return if !%copies || $agreed && $agreed >= $began;
    /^runtime\.members\.(\d+)\./ && delete $copies{$1} for qx{corosync-cmapctl runtime.members};
    return map { $copies{$_} } sort keys %copies;
}

# A copy without a score isn't promoted. It loses its own after a start without the others, and gets one again when all
# were there, or from the monitor of a primary that it is connected to.
sub tuchanka_wait_for_others {
    my ( $place, $starts ) = @_;
    my ($instance) = $place =~ m{([^/:]+)[^/]*$};
    my @unseen = tuchanka_unseen($instance);
    my $node   = $ENV{OCF_RESKEY_CRM_meta_on_node} // return;
    my @score  = ( qw(crm_attribute --quiet --lifetime=forever), "--node=$node", "--name=master-$instance" );
    if ( !$starts ) {
        my $scored = qx{@score --query 2>/dev/null} =~ /\d/;
        return if @unseen && !$scored;
        system @score, '--update=1' unless $scored;
        unlink "$place.alone";
    }
    elsif (@unseen) {
        open my $file, '>', "$place.alone" or return;
        print {$file} "@unseen\n";
        system @score, '--delete';
        print STDERR "WARNING: $instance is not promoted: @unseen may have newer data, and was not seen since the start\n";
    }
    return;
}

my $action = $ARGV[0] // '';
if ( $action eq 'check-positions' && !$tuchanka_orders ) {
    print STDERR "with PAF_ORDER=no, the election overlooks WAL from an archive\n";
    exit $ERR_INSTALLED;
}
exit tuchanka_patch_paf('check')   if $action =~ /^check(?:-positions)?$/;
exit tuchanka_patch_paf('install') if $action eq 'install';
tuchanka_complete_installation();

# A recurring monitor helps, a demotion and a stop may need help; a probe (interval 0) only looks.
my $recurs = $action eq 'monitor' && ( $ENV{OCF_RESKEY_CRM_meta_interval} // 0 ) > 0;
my $acts   = $action =~ /^(?:start|stop|promote|demote|notify|monitor)$/;
our $place = "$tuchanka_run/" . ( $ENV{OCF_RESOURCE_INSTANCE} // '' );
my $watch  = $tuchanka_aids && $acts && tuchanka_does('POSTGRES_WATCH');
if ( $recurs && -e "$place.switchover.quiet" && -e "$tuchanka_folder/switchover.pl" ) {
    require "$tuchanka_folder/switchover.pl";
    exit 0 if Switchover::skips_monitor("$place.switchover");
}
if ( $recurs && $watch && $tuchanka_spares && !-e "$place.permit" ) {
    select undef, undef, undef, 0.3;    # the first look after a promotion or a demotion: the addresses come first
}
unlink "$place.permit" if $acts && !$recurs;

# The nodes with a copy; without the setting no last record is told.
my ($name) = ( $ENV{OCF_RESOURCE_INSTANCE} // '' ) =~ /^([^:]*)/;
my @copies   = map { s/^\d+://r } split /,/, $tuchanka_settings{"COPIES_$name"} // '';
my $tells    = $tuchanka_aids && @copies && -e "$tuchanka_folder/last_record.pl";
my $switches = $tells && $tuchanka_spares && $acts && $action ne 'monitor' && -e "$tuchanka_folder/switchover.pl";
require "$tuchanka_folder/switchover.pl" if $switches;
my $has_all_wal = $switches && $action ne 'notify' && Switchover::begin_action( "$place.switchover", $action );

# The addresses of the nodes with a copy; without the setting there are no slots.
my @slots   = split /,/, $tuchanka_settings{"SLOTS_$name"} // '';
my $follows = $tuchanka_aids && $acts && $tuchanka_settings{"NO_VIP_$name"} && -e "$tuchanka_folder/follow_primary.pl";
if ( $follows && @slots > 2 ) {
    require "$tuchanka_folder/$_.pl" for qw(server follow_primary);
    FollowPrimary::follow( $name, $recurs ? 'recurring monitor' : $action, map { split /:/ } @slots );
}
if ( $action eq 'notify' ) {
    my $promotes = ( $ENV{OCF_RESKEY_CRM_meta_notify_operation} // '' ) eq 'promote';
    tuchanka_forget_address() if $promotes && tuchanka_does('FORGET_ADDRESS');
    exit 0 if $switches && Switchover::notify( "$place.switchover", $tuchanka_folder );
    exit 0 if $tuchanka_spares && tuchanka_ignores();    # most end here, and need no more than this file
}
if ( $acts && -e "$tuchanka_folder/identity.pl" ) {
    require "$tuchanka_folder/identity.pl";
    my $status = Identity::check( $action, $recurs );
    unlink "$place.permit" if defined $status;
    exit $status           if defined $status;
}
if ( ( $recurs || $action eq 'start' ) && -e "$tuchanka_folder/own_unit.pl" ) {
    require "$tuchanka_folder/own_unit.pl";
    OwnUnit::move_in_background( "$place.unit-failed", !$recurs );
}
require $tuchanka_server    if $tuchanka_spares || $tuchanka_aids;
require $tuchanka_shortcuts if $tuchanka_spares;
tuchanka_make_socket_folder() if $tuchanka_aids && $acts;
my $waits  = !( $recurs ? -e "$place.permit" : $tuchanka_spares && tuchanka_gives_way() );
our $lock  = $watch || $acts && $tuchanka_spares ? tuchanka_lock( $place, $waits ) : undef;
tuchanka_forget_election($place) if $tuchanka_spares && $acts && $action !~ /^(?:promote|notify)$/;
my %passed = map { $_ => $ENV{$_} } grep { /^OCF_/ } keys %ENV;    # PAF changes it
my ( $self, $again, $asked ) = ( $$, defined $ENV{TUCHANKA_BEGAN}, 0 );
tuchanka_wait_for_others($place) if $recurs && -e "$place.alone";
if ( $tuchanka_aids && ( $recurs || $action =~ /^(?:demote|stop)$/ ) ) {
    require $tuchanka_aid;
    FirstAid::settle(%tuchanka_settings);
    my ( $done, $status, $left ) = FirstAid::run( $action, $lock, $place );
    exit $status if $done;
    FirstAid::begin_anew_if_it_hangs() if $action eq 'monitor';
    $asked = $recurs && !$left;
}

my $guards = $tells && $action =~ /^(?:promote|demote)$/;
$ENV{OCF_RESKEY_maxlag} = $tuchanka_settings{"MAX_LAG_$name"} if $tuchanka_settings{"MAX_LAG_$name"};
require "$tuchanka_folder/last_record.pl" if $guards;
LastRecord::begin_demotion()              if $guards && $action eq 'demote';
our $is_pair = $acts && $action ne 'notify' && -e ( $ENV{TUCHANKA_PAIR_SETTINGS} // '/etc/tuchanka/pair' ) . "/$name.json";
if ($is_pair) { require "$tuchanka_folder/$_.pl" for qw(server last_record pair) }

# PAF's verdict. A server that went wrong while PAF looked is helped, too: the monitor begins anew, once.
END {
    if ( $action eq 'start' && $? == 0 && $$ == $self ) {
        local $? = 0;
        $is_pair && Pair::is_sole() ? Pair::offer_standby() : tuchanka_wait_for_others( $place, 1 );
    }
    if ( $guards && $action eq 'demote' && $$ == $self ) {
        local $? = 0;
        my @record = LastRecord::end_demotion( $ENV{OCF_RESKEY_maxlag} && !( $switches && Switchover::find_target() ), @copies );
        Pair::note_demotion(@record) if $is_pair;
    }
    if ( $is_pair && $? == 0 && $$ == $self ) {
        local $? = 0;
        Pair::note_stop()     if $action eq 'stop';
        Pair::offer_standby() if $recurs;
    }
    if ( $asked && $$ == $self ) {
        my $well = $? == 0 || $? == 8;    # OCF_SUCCESS, OCF_RUNNING_MASTER
        tuchanka_permit( $place, %passed ) if $watch && $well;
        tuchanka_note_successors($place) if $? == 8;
        if ( $well && @slots && -e "$tuchanka_folder/wal_slots.pl" ) {
            local $? = 0;
            require "$tuchanka_folder/wal_slots.pl";
            my $here = $passed{OCF_RESKEY_CRM_meta_on_node} // '';
            WalSlots::keep_aside( "$place.slots", $lock, grep { !/^\Q$here\E:/ } @slots );
        }
        if ( !$well && !$again ) {
            alarm 0;    # it would go on in the new program
            exec $^X, $0, @ARGV;
        }
    }
}

if ( $tuchanka_spares && $action eq 'notify' ) {
    my $kind = join '-', map { $ENV{"OCF_RESKEY_CRM_meta_notify_$_"} // '' } qw(type operation);
    tuchanka_step_aside(0.5) if $kind eq 'post-promote' && $lock;
}
if ( $action eq 'start' && -e ( $ENV{OCF_RESKEY_datadir} // '' ) . '.rewinding' ) {
    print STDERR "ocf-exit-reason:its data is being restored, or was not to the end: see 'tuchanka restore'\n";
    exit 1;
}
if ( $tuchanka_aids && $action =~ /^(?:start|monitor)$/ ) {
    my $strays = $action eq 'start' ? tuchanka_is_stray() : tuchanka_strays();
    my $later  = $recurs && !defined $strays;
    $asked = 0 if $strays || $later;
    exit 0 if $later;    # a standby still: the next monitor asks again
    if ($strays) {
        tuchanka_mark_stray();
        print STDERR "ocf-exit-reason:it was made a second primary by hand: see 'tuchanka restore'\n";
        exit 1;
    }
}
if ( $tuchanka_aids && $action eq 'promote' ) {
    require $tuchanka_aid;
    FirstAid::settle(%tuchanka_settings);
    my $refusal = FirstAid::allow_promotion($lock);
    exit $refusal if $refusal;
    if ( my $why = $guards && !$has_all_wal && LastRecord::refusal() ) {
        print STDERR "ocf-exit-reason:$why\n";
        exit 1;
    }
}
if ( $tuchanka_aids && $action eq 'start' ) {
    my ($instance) = ( $ENV{OCF_RESOURCE_INSTANCE} // '' ) =~ /^([^:]+)/;
    my $address = $tuchanka_settings{ 'PRIMARY_ADDRESS_' . ( $instance // '' ) };
    my $node    = $ENV{OCF_RESKEY_CRM_meta_on_node};
    $address = 'no VIP' if $follows;    # no address in postgresql.auto.conf is right then
    tuchanka_follow_address( $node, $address ) if defined $address && defined $node;
}
my %still_s = map { $_ => 30 } qw(start stop promote demote);    # the first two have Pacemaker's timeout
$still_s{promote} = $tuchanka_settings{PROMOTE_STILL_S} // 30;
$still_s{demote}  = $tuchanka_settings{DEMOTE_STILL_S}  // 30;
tuchanka_see_through( $action, $still_s{$action} ) if $tuchanka_aids && $still_s{$action};
Pair::allow_promotion()                       if $is_pair && $has_all_wal;
exit Switchover::promote("$place.switchover") if $has_all_wal;
if ($tuchanka_spares) {
    our $tuchanka_hands_over = tuchanka_moves() && !tuchanka_stops_next();

    # Each message to the journal costs a process. This has to be there before PAF is compiled.
    no warnings 'once';
    *OCF_Functions::system = \&tuchanka_system;
}
require $tuchanka_paf;
