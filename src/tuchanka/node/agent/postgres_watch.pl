#!/usr/bin/perl
# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Watches the PostgreSQL servers on this node, and starts first aid as soon as a postmaster exits or is suspended.
#
# The kernel reports an exit (pidfd_open(2)). A postmaster that is suspended (state T or t) for WATCH_STOPPED_S cannot be busy,
# so it does not get the time of a busy server. Every other failure is left to the monitor.
#
# First aid runs only while the monitor's permit file exists. The file has the parameters that Pacemaker passed to the agent.
use strict;
use warnings;
use Cwd ();
use POSIX qw(WNOHANG);
use Time::HiRes qw(clock_gettime CLOCK_MONOTONIC);

# Settings come from the environment, the unit's EnvironmentFile: /etc/tuchanka/helpers.conf.
my $STOPPED_S = $ENV{WATCH_STOPPED_S} // 0.8;
my $PERMITS   = $ENV{WATCH_PERMITS}   // '/run/tuchanka';
my $PROC      = $ENV{WATCH_PROC}      // '/proc';
my $AID       = $ENV{WATCH_AID}       // '/usr/lib/ocf/resource.d/tuchanka/first_aid.pl';
my %FAILS_OVER = map { $_ => 1 } split /,/, $ENV{CRASH_FAILOVER} // '';
my $POLL_S    = 0.1;
my $PIDFD_OPEN = 434;   # its number is the same on every architecture but alpha (asm-generic/unistd.h)

$| = 1;
my %settings = %ENV;
my %servers;    # permit => its version, the data directory, the postmaster's PID and pidfd, and since when it is suspended
my $listed = -1;
while (1) {
    my $modified = ( stat $PERMITS )[9] // 0;
    read_permits() if $modified != $listed || abs( time - $modified ) <= 1;    # the time has only whole seconds
    $listed = $modified;
    $servers{$_}{pid} ? check_postmaster( $servers{$_}, $_ ) : find_postmaster( $servers{$_} ) for keys %servers;
    check_wal_writer( $servers{$_}, $_ ) for grep { $servers{$_}{fails_over} } keys %servers;
    my $exits = '';
    vec( $exits, $_, 1 ) = 1 for map { $_->{pidfd} // () } values %servers;
    select $exits, undef, undef, $POLL_S;
    1 while waitpid( -1, WNOHANG ) > 0;
}

sub read_permits {
    my %versions = map { $_ => join ' ', ( stat $_ )[ 1, 9 ] } glob "$PERMITS/*.permit";    # each monitor writes a new file
    release_postmaster( delete $servers{$_} ) for grep { !$versions{$_} } keys %servers;
    for my $permit ( grep { $versions{$_} && $versions{$_} ne ( $servers{$_}{version} // '' ) } keys %versions ) {
        my %parameters = read_parameters($permit);
        $servers{$permit}{data} = $parameters{OCF_RESKEY_datadir} // $parameters{OCF_RESKEY_pgdata} // '';
        $servers{$permit}{fails_over} = $FAILS_OVER{ $parameters{OCF_RESOURCE_INSTANCE} // '' } && ( $parameters{OCF_RESKEY_CRM_meta_role} // '' ) =~ /^(?:Promoted|Master)$/;
        @{ $servers{$permit} }{qw(version was_suspended)} = ( $versions{$permit}, 0 );
    }
    return;
}

sub check_postmaster {
    my ( $server, $permit ) = @_;
    my ( $state,  $now )    = ( read_state($server), clock_gettime(CLOCK_MONOTONIC) );
    $server->{since} = $state =~ /^[Tt]$/ ? $server->{since} || $now : 0;
    $server->{was_suspended} = $server->{since} && $now - $server->{since} >= $STOPPED_S;
    return if $state !~ /^[ZX]$/ && !$server->{was_suspended};
    start_first_aid( $permit, $server->{was_suspended} ? 'stopped' : 'ended' );
    return release_postmaster($server);
}

# After the crash of any process, the postmaster ends its other children, and recovers by itself.
sub check_wal_writer {
    my ( $server, $permit ) = @_;
    if ( $server->{wal_writer} ) {
        return if read_state( $server->{wal_writer} ) !~ /^[ZX]$/;
        delete $server->{wal_writer};
        return start_first_aid( $permit, 'recovering' );
    }
    my $postmaster = $server->{pid} // return;
    for my $pid ( split ' ', read_line("$PROC/$postmaster/task/$postmaster/children") ) {
        next if read_line("$PROC/$pid/cmdline") !~ /: walwriter\b/;
        open my $stat, '<', "$PROC/$pid/stat" or return;
        return $server->{wal_writer} = { stat => $stat };
    }
    return;
}

sub read_line { open my $file, '<', $_[0] or return ''; return readline($file) // '' }

# Begins to watch the postmaster, unless first aid has left it suspended since the last monitor.
sub find_postmaster {
    my ($server) = @_;
    open my $file, '<', "$server->{data}/postmaster.pid" or return;
    my ($pid) = ( readline($file) // '' ) =~ /^(\d+)/ or return;
    return if ( readlink("$PROC/$pid/cwd") // '' ) ne ( Cwd::abs_path( $server->{data} ) // $server->{data} );
    open $server->{stat}, '<', "$PROC/$pid/stat" or return;
    return if $server->{was_suspended} && read_state($server) =~ /^[Tt]$/;
    my $pidfd = syscall $PIDFD_OPEN, $pid + 0, 0;
    @{$server}{qw(pid pidfd since)} = ( $pid, $pidfd < 0 ? undef : $pidfd, 0 );    # without a pidfd, polling finds the exit
    return;
}

sub release_postmaster {
    my ($server) = @_;
    POSIX::close( $server->{pidfd} ) if defined $server->{pidfd};
    return delete @{$server}{qw(pid pidfd stat)};
}

# Returns the letter of a process's state, or Z if it is gone. Its name, in brackets, may contain anything.
sub read_state {
    sysseek $_[0]{stat}, 0, 0;
    sysread $_[0]{stat}, my $stat, 100 or return 'Z';
    return substr $stat, rindex( $stat, ')' ) + 2, 1;
}

sub read_parameters {
    open my $file, '<', $_[0] or return;
    return map { /^(\w+)=(.*)$/ } readline $file;
}

# The agent's files read the instance's parameters when they are loaded, so only the child loads them.
sub start_first_aid {
    my ( $permit, $event ) = @_;
    return if fork // return print "cannot start first aid: $!\n";
    my %parameters = read_parameters($permit) or exit;
    %ENV = ( PATH => $ENV{PATH} // '/usr/sbin:/usr/bin:/sbin:/bin', TUCHANKA_RUN => $PERMITS, %parameters );
    POSIX::setsid();
    open STDIN, '<', '/dev/null';
    push @INC, $AID =~ s{/[^/]*$}{}r;
    require $AID;
    FirstAid::configure(%settings);
    exit FirstAid::run_for_watch($event);
}
