#!/usr/bin/perl
# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Watches the cluster daemons of this node: kills those that hang, wakes the sleeping controller, raises their priority, and keeps
# space in /dev/shm.
#
# A hung pacemakerd or pacemaker-based is killed, so that it is restarted before sbd resets the node. A hung corosync is killed,
# so that sbd notices the loss at once. A daemon hangs if it has been suspended, or has waited for a lock, for WATCH_PATIENCE_S.
# Any other wait (for a CPU, a disk, a timer or another daemon) is normal on an overloaded machine, and is left to sbd.
#
# The DC's controller sleeps for a second whenever it needs the CIB while updates are pending, which take only milliseconds
# (controld_schedulerd.c, do_pe_invoke_callback). That happens twice before it requests fencing. SIGCHLD ends the sleep after
# 0.03 to 0.13 s, and has no other effect.
#
# A switchover or a failover passes through the daemons dozens of times, and on a busy machine would wait for a CPU each time.
# Linux first shares the CPUs between sessions (sched(7), "The autogroup feature"). Each daemon leads its own session, and
# the agents run in that of pacemaker-execd.
#
# Each request to a daemon needs space in /dev/shm. Without space, pacemakerd would kill its daemons, and a lost node might never
# be fenced. So a full /dev/shm is enlarged, at most four times, until the space is free again.
use strict;
use warnings;
use POSIX ();
use Time::HiRes qw(clock_gettime CLOCK_MONOTONIC sleep);

# Settings come from the environment, the unit's EnvironmentFile: /etc/tuchanka/helpers.conf.
my $PATIENCE_S = $ENV{WATCH_PATIENCE_S} // 0.8;                          # a sixth of SBD_WATCHDOG_TIMEOUT
my $DAEMONS    = $ENV{WATCH_PACEMAKER}  // '/usr/lib/pacemaker';         # where the distribution has Pacemaker's daemons
my $PARENT     = '/usr/sbin/pacemakerd';
my $COROSYNC   = '/usr/sbin/corosync';
my @MAY_HANG   = ( "$DAEMONS/pacemaker-based", $PARENT, $COROSYNC );
my $CONTROLLER = "$DAEMONS/pacemaker-controld";
my $PROC       = $ENV{WATCH_PROC} // '/proc';
my $NICE       = -10;
my $REST_S     = 10;    # after a kill: a daemon that hangs again so soon is left to sbd
my $SEARCH_S   = 1;     # between searches for a daemon that does not run; less for the controller of a starting Pacemaker
my $SHM        = $ENV{WATCH_SHM} // '/dev/shm';
my $GROWN      = $ENV{WATCH_GROWN} // '/run/tuchanka/shm.full';    # "tuchanka status" names it
my ( $LEAST, $MORE ) = ( 16 << 20, 64 << 20 );
my $JOINING_S  = $ENV{WATCH_JOINING_S} // 10;    # a controller that has just started sleeps to give others time
# The numbers of system calls (asm/unistd.h of x86_64; asm-generic/unistd.h, which others share).
my ( $FUTEX, $CLOCK_NANOSLEEP, $STATFS ) = ( POSIX::uname() )[4] eq 'x86_64' ? ( 202, 230, 137 ) : ( 98, 115, 43 );

$| = 1;
my %known;    # program => its PID, its open files in /proc, when it was found, its activity and context switches, and since when
my %raised;   # PID => whether its priority has been raised
my $rests_until = 0;
my $now         = clock_gettime(CLOCK_MONOTONIC);
my $polls       = 0;
my $limit       = read_line($GROWN) || 0;    # of $SHM, before it was changed
while (1) {
    sleep( ( $known{$CONTROLLER} && $known{$CONTROLLER}{activity} // '' ) eq 'sleeps' ? 0.025 : 0.1 );
    my $before = $now;
    $now = clock_gettime(CLOCK_MONOTONIC);
    if ( $now - $before > 0.05 + $PATIENCE_S / 2 ) {    # this process was stopped itself: no daemon is to blame
        $_->{switches} = -1 for values %known;
    }
    if ( $polls++ % 10 == 0 ) {
        keep_free_space();
        %raised = map { $_ => $raised{$_} || raise_priority($_) } list_daemons();
    }
    for my $program (@MAY_HANG) {
        last if $now < $rests_until;
        my $daemon = watch($program);
        next if $daemon->{activity} ne 'hangs' || $now - $daemon->{since} < $PATIENCE_S;
        print "$program hangs: killing it [event: daemon-failed]\n";
        kill 'KILL', $daemon->{pid};
        $rests_until = $now + $REST_S;
    }
    my $controller = watch($CONTROLLER);
    if ( $controller->{activity} eq 'sleeps' && $controller->{since} < $now && $now - $controller->{found} >= $JOINING_S ) {
        kill choose_signal($controller), $controller->{pid} if !awaits_daemons();
    }
}

# A starting controller that is woken too early waits 2 s more for the CIB (do_cib_control), or becomes the DC before the
# attribute manager listens, and then exits (handle_attr_error).
sub awaits_daemons {
    open my $sockets, '<', "$PROC/net/unix" or return 0;
    my %listens = map { /\b(cib_rw|attrd)\b/ ? ( $1, 1 ) : () } readline $sockets;
    return keys %listens < 2;
}

# Only a signal with a handler ends a sleep. Until its first child, the controller has only an empty handler for SIGPIPE.
sub choose_signal {
    my $caught = reread( $_[0]{status} ) =~ /^SigCgt:\s*\w*(\w{8})$/m ? hex $1 : 0;
    return ( grep { $caught >> ( $_ - 1 ) & 1 } POSIX::SIGCHLD(), POSIX::SIGPIPE() )[0] // 'CHLD';
}

sub list_daemons {
    my ( $corosync, $parent ) = map { $known{$_} && $known{$_}{pid} } $COROSYNC, $PARENT;
    return grep { $_ } $corosync, $parent, $parent ? split ' ', read_line("$PROC/$parent/task/$parent/children") : ();
}

# Returns false for a daemon that has not begun its session yet. Corosync may have a higher priority already.
sub raise_priority {
    my ($pid) = @_;
    return 0 if read_line("$PROC/$pid/stat") !~ /\)(?: [^ )]+){3} $pid [^)]*\z/;
    setpriority 0, $pid, $NICE if getpriority( 0, $pid ) > $NICE;
    if ( open my $session, '>', "$PROC/$pid/autogroup" ) { syswrite $session, $NICE }
    return 1;
}

sub read_line { open my $file, '<', $_[0] or return ''; return readline($file) // '' }

sub keep_free_space {
    my $answer = "\0" x 256;
    return if syscall( $STATFS, $SHM, $answer ) != 0;
    my ( undef, $block, $all, $free ) = unpack 'q4', $answer;    # statfs(2)
    my ( $size, $used ) = ( $block * $all, $block * ( $all - $free ) );
    if ( $size && $size - $used < $LEAST && $size < ( $limit || $size ) + 4 * $MORE ) {
        $limit ||= $size;
        resize( $size + $MORE ) or return;
        print "$SHM is full: it is enlarged for the cluster's daemons\n";
        open my $mark, '>', $GROWN or return;
        print {$mark} $limit;
        close $mark;
    }
    elsif ( $limit && $limit - $used > 1.5 * $LEAST && resize($limit) ) {
        $limit = 0;
        unlink $GROWN;
    }
    return;
}

sub resize { return system( 'mount', '-o', "remount,size=$_[0]", $SHM ) == 0 }

# Updates and returns what is known of the process that executes the program.
sub watch {
    my ($program) = @_;
    my $daemon = $known{$program} //= { pid => 0, found => 0, activity => '' };
    my $is_due = $program eq $CONTROLLER && $known{$PARENT} && $known{$PARENT}{pid};
    $daemon = $known{$program} = find_process($program) if !$daemon->{pid} && $now - $daemon->{found} >= $SEARCH_S / ( $is_due ? 10 : 1 );
    return $daemon if !$daemon->{pid};
    my ( $activity, $switches ) = read_activity($daemon);
    @$daemon{qw(activity switches since)} = ( $activity, $switches, $now ) if $activity ne $daemon->{activity} || $switches != $daemon->{switches};
    return $daemon;
}

# The files stay open, because they are read many times a second. They become unreadable when the process is gone.
sub find_process {
    my ($program) = @_;
    my %daemon    = ( pid => 0, found => $now, activity => '', switches => -1 );
    my ($path)    = grep { ( readlink("$_/exe") // '' ) eq $program } glob "$PROC/[0-9]*" or return \%daemon;
    open $daemon{$_}, '<', "$path/$_" or return \%daemon for qw(stat status syscall);
    return { %daemon, pid => $path =~ s{.*/}{}r, program => $program };
}

sub reread { sysseek $_[0], 0, 0; sysread $_[0], my $text, 8192 or return ''; return $text }

# Returns "hangs" or "sleeps" (proc_pid_syscall(5)) with the number of context switches, or an empty string for anything else.
sub read_activity {
    my ($daemon)    = @_;
    my $stat    = reread( $daemon->{stat} ) || ') Z';
    my $state   = substr $stat, rindex( $stat, ')' ) + 2, 1;
    my $call    = $state eq 'S' && reread( $daemon->{syscall} ) =~ /^(\d+)/ ? $1 : -1;
    my $is_hung = lc $state eq 't' || $call == $FUTEX;
    $daemon->{pid} = 0 if $state eq 'Z' || $polls % 10 == 0 && ( readlink("$PROC/$daemon->{pid}/exe") // '' ) ne $daemon->{program};
    return ( '', -1 ) if !$daemon->{pid} || !$is_hung && $call != $CLOCK_NANOSLEEP;
    my $switches = 0;
    $switches += $_ for reread( $daemon->{status} ) =~ /ctxt_switches:\s+(\d+)/g;
    return ( $is_hung ? 'hangs' : 'sleeps', $switches );
}
