#!/usr/bin/perl
# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# The resource agent ocf:tuchanka:pgsqlms: PAF's own (ocf:heartbeat:pgsqlms), with first aid in its monitor, its order of
# standbys corrected, and without questions that it need not ask while a failover waits for it.
#
# PAF 2.3.0 gives the most lagging standby the highest score for a promotion. Here the installed agent is read, that
# place is corrected, and the result is run. So nothing is copied that an upgrade of the package could leave behind:
# a corrected release is run as it is. One that has neither the wrong text nor the right one is run as it is, too, with a
# warning at each start and promotion, because refusing would stop the databases; the setup refuses it ("check").
# Where only the question for a standby's position is unknown, log from an archive could be overlooked in an election:
# the setup refuses to fetch from the archive then ("check-positions").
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
my $tuchanka_folder = $0 =~ m{^(/.*)/} ? $1 : do { require FindBin; $FindBin::RealBin };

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
my $tuchanka_spares = tuchanka_does('PAF_SHORTCUTS') && -e $tuchanka_shortcuts && -e $tuchanka_server;
my $tuchanka_aids   = tuchanka_does('FIRST_AID') && -e $tuchanka_aid && -e $tuchanka_server;

sub tuchanka_paf {
    my $path = "$tuchanka_folder/../heartbeat/pgsqlms";
    my $file;
    unless ( open $file, '<', $path ) {
        print STDERR "ocf-exit-reason:cannot read PAF's resource agent $path: $!\n";
        exit 5;    # OCF_ERR_INSTALLED
    }
    return ( $path, do { local $/; <$file> } );
}

# Where PAF asks its server in an election for what it has.
my $tuchanka_position =
    qr/_query\( q\{ CHECKPOINT \}, \{\} \);\n(\s+%cdata\s+= _get_controldata\(\);\n\s+\$node_lsn = )_get_last_received_lsn\( 'in decimal' \);$/m;

sub tuchanka_agent {
    my ( $action, $path, $text ) = @_;

    # Lines keep their numbers; a pattern that begins with the blanks of its line would take 15 ms. A standby that has reported no position yet comes last.
    my $corrected = tuchanka_does('PAF_ORDER')
        && $text =~ s/ORDER BY location ASC, application_name ASC/ORDER BY location DESC NULLS LAST, application_name ASC/g;
    my $right  = () = $text =~ /ORDER BY location DESC\b/g;
    my $known  = !tuchanka_does('PAF_ORDER') || $corrected <= 1 && $right == 1;
    if ( $action eq 'check' ) {
        print STDERR "$path: the query that orders the standbys isn't the one that is known\n" unless $known;
        exit( $known ? 0 : 5 );
    }
    if ( !$known && $action =~ /^(?:start|promote)$/ ) {
        print STDERR "WARNING: $path orders its standbys in a way that is not known: it is run as it is\n";
    }
    # What a standby has, for the election and a switchover: PAF asks what it has received since its server started. That is
    # the start of a file, or nothing, for one that was started without a primary, and less than it has for one that has
    # read its log again, or has got it from an archive.
    my $positions = tuchanka_does('PAF_ORDER')
        && $text =~ s/'pg_last_wal_receive_lsn\(\)'/'greatest( pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn() )'/g;
    if ( $action eq 'check-positions' ) {
        my $replayed = $positions ? $positions == 1 : $text =~ /pg_last_wal_replay_lsn/;
        print STDERR "$path: how it asks a standby for its position isn't what is known\n" unless $replayed;
        exit( $replayed ? 0 : 5 );
    }
    $text = tuchanka_lives($text) if $tuchanka_aids;
    $text =~ s/$tuchanka_position/\n$1tuchanka_position( \$datadir, \\%cdata );/ if $tuchanka_aids && !tuchanka_gives_way($text);
    return qq(#line 1 "$path"\n$text) if !$tuchanka_spares;

    # Pacemaker says which node this is: to ask it costs four processes each time.
    $text =~ s/^(\$nodename = )(ocf_local_nodename\(\);)$/$1\$ENV{OCF_RESKEY_CRM_meta_on_node} || $2/m;

    # The configuration is checked at a start and by every monitor. To check it once more in the middle of a failover
    # costs seven processes, one action and notification after the other, on all nodes at once.
    $text =~ s/^(\$exit_code = )pgsql_validate_all\(\);$/$1\$OCF_SUCCESS;/m if $action =~ /^(?:notify|promote|demote|stop)$/;

    # A demotion that has stopped the server need not ask whether it answers, and has seen that it is stopped, and how, when
    # it starts it as a standby.
    my $trusts = $text =~ s/(\# Double check that the instance is stopped correctly\.\n\s+\$rc = )pgsql_monitor\(\);$/$1tuchanka_state(\$datadir) == 1 ? \$OCF_NOT_RUNNING : _confirm_stopped();/m;
    $text =~ s/(my \$rc\s+= )(pgsql_monitor\(\);\n\s+my %cdata\s+= _get_controldata\(\);)$/$1\$__OCF_ACTION eq 'demote' ? \$OCF_NOT_RUNNING : $2/m;

    # Its server may not be up again: it has all that it has written, up to its shutdown checkpoint.
    $text =~ s/$tuchanka_position/\n$1tuchanka_decimal( \$cdata{'redo'} );/ if tuchanka_gives_way($text);

    # Whether any standby has a score is known where one is promoted next; to ask costs six processes.
    $text =~ s/(if \( \$prev_state eq "shut down" and not )(_master_score_exists\(\) \) \{)$/$1tuchanka_moves() and not $2/m;

    # A node that leaves has its primary demoted and then stopped. A demotion starts the server as a standby, and the stop
    # stops that one: what is stopped already may stay so.
    # Where another node is promoted next it may be started beside Pacemaker: what is asked of it next waits for that.
    my $before = 'return $OCF_SUCCESS if tuchanka_stops_next(); tuchanka_step_aside(0.3) if $lock && tuchanka_moves();'
        . ' tuchanka_wait_for_exit($datadir);';
    my $steps_aside = $text =~ s/(\$rc = pgsql_start\(\);\n\s+if \( \$rc == \$OCF_SUCCESS \) \{\n\s+ocf_log\( 'info', 'pgsql_demote:)/$before $1/m;
    our $tuchanka_hands_over = $trusts && $steps_aside && tuchanka_moves() && !tuchanka_stops_next();

    # To set or delete an attribute costs two processes, to ask for one costs one, and the four of an election are hardly ever
    # set before it: what this node has set or deleted since is known. What was set or deleted is seen after some
    # milliseconds; PAF would sleep 0.1 s, up to four times in a switchover. Without its quotes a question needs no shell.
    my $gets = qr/^(sub _get_priv_attr \{\n\s+my \( \$name, \$node \) = \@_;)$/m;
    if ( $text =~ $gets && 2 == ( () = $text =~ /^sub _(?:set|delete)_priv_attr \{$/mg ) ) {
        $text =~ s/^sub _(set|delete)_priv_attr \{$/sub _$1_priv_attr { tuchanka_$1( \$place, \@_ ) } sub tuchanka_paf_$1 {/mg;
        $text =~ s/$gets/$1 my \$known = defined \$node ? undef : tuchanka_known( \$place, \$name ); return \$known if defined \$known;/;
    }
    $text =~ s/(\$ans = qx\{ \$ATTRD_PRIV --name )"\$name"( --query \$node_arg \};)$/$1\$name$2/m;
    $text =~ s/(select\( undef, undef, undef, 0\.)1 \);$/${1}01 );/mg;

    # psql(1) costs 50 ms of a processor, and a switchover asks seven times; pg_isready(1) costs 10. Whatever is not a plain
    # answer is asked again.
    $text =~ s/^(sub _query \{)$/$1 return 0 if tuchanka_query( \$pghost, \$pgport, \$system_user, \@_ );/m;
    $text =~ s/^(sub _pg_isready \{(?:.*\{)?)$/$1 return 0 if tuchanka_query( \$pghost, \$pgport, \$system_user, 'SELECT 1', [] );/m;

    # The same for the modules that say where PAF is and where temporary files belong.
    if ( $text =~ /^use FindBin;$/m ) {
        no warnings 'once';
        ( $INC{'FindBin.pm'}, $FindBin::RealBin ) = ( $0, $tuchanka_folder );
    }
    $text =~ s/^use File::Spec;$//m if $text =~ s/^chdir File::Spec->tmpdir\(\);$/chdir '\/tmp';/m;

    # The modules for temporary files and for debug messages take a third of the time that PAF takes to begin: one is
    # loaded where psql is asked, the other where such messages are wanted (ha_debug of OCF_Functions.pm).
    $text =~ s/^use File::Temp;$//m if $text =~ s/(\$tmpfile = )(File::Temp->new\()/$1( require File::Temp ) && $2/;
    if ( defined $ENV{HA_debug} && $ENV{HA_debug} eq '0' ) {
        $text =~ s/^use Data::Dumper;$//m if $text =~ s/\bData::Dumper->new\([^()]*\)(?:->\w+\(1\))*->Dump\b/''/g;
    }

    # Each message to the journal costs a process. This has to be there before the module is compiled.
    { no warnings 'once'; *OCF_Functions::system = \&tuchanka_system; }

    # With a folder that has the configuration only, pg_ctl(1) starts two servers to ask where the data are.
    $text =~ s/^(sub _runas \{\n\s+my \$rc;\n\s+my \$pid;\n\s+my \@cmd = )\@_;$/$1tuchanka_where( \$datadir, \@_ );/m;

    # pg_ctl(1) looks ten times a second whether the server has stopped, was promoted, or serves.
    $text =~ s/^(sub _runas \{\n(?:.*\n){2}\s+my \@cmd = .*;)$/$1 return tuchanka_pg_ctl( \$datadir, \@cmd ) if tuchanka_waits(\@cmd);/m;
    $text =~ s/^(sub _pg_ctl_start \{\n(?:.*\n){1,12}?\s+return )_runas\( \@cmd \);$/$1tuchanka_start( \$datadir, \@cmd );/m;
    return qq(#line 1 "$path"\n$text);
}

# Whether a notification does nothing but delete attributes of an election that is over, by PAF's own text.
sub tuchanka_only_clears {
    my ($text) = @_;
    return $text =~ m/^sub\ pgsql_notify_post_promote\ \{\n (?: \s*\n | \s+\#.*\n | \s+_delete_priv_attr\(\ '\w+'\s*\);\n )+
        \s+return\ \$OCF_SUCCESS;\n\}/mx;
}

# Whether this is the election of a primary's successor, on the node of that primary, which was demoted for it.
sub tuchanka_gives_way {
    my ($text) = @_;
    my ( $type, $operation, $here, $demoted, $promoted ) =
        map { $ENV{"OCF_RESKEY_CRM_meta_$_"} // '' }
        qw(notify_type notify_operation on_node notify_demote_uname notify_promote_uname);
    return "$type-$operation" eq 'pre-promote' && $text =~ $tuchanka_position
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
# recovery, PAF waits for the end of that. By PAF's own text: one that isn't written as this one is asked itself.
sub tuchanka_ignores {
    my ($text) = @_;
    my ( $type, $operation, $here ) = map { $ENV{"OCF_RESKEY_CRM_meta_$_"} // '' } qw(notify_type notify_operation on_node);
    my @named = $text =~ m{/\^((?:pre|post)-[a-z]+)\$/}g;
    return 0 if !@named || !$type || !$operation;
    return 1 unless grep { $_ eq "$type-$operation" } @named;
    my ($recovers) = $text =~ m/^sub\ pgsql_notify_${type}_$operation\ \{\n(?:.*\n){1,10}?
        \s+\$rc\ =\ (?:pgsql_monitor|_controldata_to_ocf)\(\);\n(?:\s*\n|\s*\#.*\n)+
        \s+return\ \$OCF_SUCCESS\ unless\ _is_(master|slave)_recover\(\ \$nodename\ \)/mx;
    my $anew = $ENV{ 'OCF_RESKEY_CRM_meta_notify_' . ( ( $recovers // '' ) eq 'master' ? 'promote' : 'start' ) . '_uname' };
    return 1 if $recovers && $here && defined $anew && !grep { $_ eq $here } split ' ', $anew;
    my $own_only = $text =~ m/^sub\ pgsql_notify_${type}_$operation\ \{[^}]*?
        return\ \$OCF_SUCCESS\ unless\ scalar\s+
        grep\ \{\ \$_->\{'uname'\}\ eq\ \$nodename\ \}\ \@\{\ \$OCF_NOTIFY_ENV\{'$operation'\}\ \};/mx;
    my $nodes = $ENV{"OCF_RESKEY_CRM_meta_notify_${operation}_uname"};
    return $own_only && $here && defined $nodes && !grep { $_ eq $here } split ' ', $nodes;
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

# A recurring monitor helps, a demotion and a stop may need help; a probe (interval 0) only looks.
my $action = $ARGV[0] // '';
my $recurs = $action eq 'monitor' && ( $ENV{OCF_RESKEY_CRM_meta_interval} // 0 ) > 0;
my $acts   = $action =~ /^(?:start|stop|promote|demote|notify|monitor)$/;
my $place  = "$tuchanka_run/" . ( $ENV{OCF_RESOURCE_INSTANCE} // '' );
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
my ( $path, $text ) = tuchanka_paf();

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
    exit 0 if $tuchanka_spares && tuchanka_ignores($text);    # most end here, and need no more than this file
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
my $waits  = !( $recurs ? -e "$place.permit" : $tuchanka_spares && tuchanka_gives_way($text) );
my $lock   = $watch || $acts && $tuchanka_spares ? tuchanka_lock( $place, $waits ) : undef;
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
my $is_pair = $acts && $action ne 'notify' && -e ( $ENV{TUCHANKA_PAIR_SETTINGS} // '/etc/tuchanka/pair' ) . "/$name.json";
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
    tuchanka_step_aside(0.5) if $kind eq 'post-promote' && $lock && tuchanka_only_clears($text);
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
$text = Pair::guard_promotion($text)          if $is_pair && $action eq 'promote';
eval tuchanka_agent( $action, $path, $text );    ## no critic - that is its purpose
die $@ if $@;
