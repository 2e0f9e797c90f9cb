#!/usr/bin/perl
# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
#   run-server USER PROGRAM [ARGUMENT]...
#
# Runs the program that starts PostgreSQL. Whether the caller is the agent, postgres-watch or a command of tuchanka, the server
# gets the groups of its user, the normal priority, and the limits and the environment of pacemaker.service, also while that
# unit is stopped. If systemd does not answer, the server keeps the caller's limits and environment.
package RunServer;
use strict;
use warnings;
use Text::ParseWords qw(shellwords);

my @LIMITS = qw(AS CORE FSIZE MEMLOCK NOFILE NPROC STACK);
my $PATH   = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';

# Returns the variables that the properties of systemd and of a unit give its processes. The files override both (systemd.exec(5)).
sub list_variables {
    my ($unit) = @_;
    my @assignments = shellwords( $unit =~ /^Environment=(.*)/mg );
    for my $path ( map { glob } $unit =~ /^EnvironmentFiles=(.*) \(/mg ) {
        open my $file, '<', $path or next;
        push @assignments, map { /^\s*(\w+=)(.*)/ ? "$1" . join( ' ', shellwords("$2") ) : () } readline $file;
    }
    return map { /^(\w+)=(.*)/s } @assignments;
}

# Returns the options of prlimit(1).
sub list_limits {
    my %values = $_[0] =~ s/=infinity$/=unlimited/mgr =~ /^Limit(\w+)=(\w+)$/mg;
    return map { "--\L$_\E=$values{qq{${_}Soft}}:$values{$_}" } grep { defined $values{$_} } @LIMITS;
}

# Returns systemd's default environment and the properties of the unit, or nothing.
sub read_properties {
    my $show  = 'timeout --signal=KILL 2 systemctl show 2>/dev/null --property=Environment';
    my $names = join ',', qw(EnvironmentFiles OOMScoreAdjust), map { ( "Limit$_", "Limit${_}Soft" ) } @LIMITS;
    my $text  = qx{$show && $show,$names pacemaker.service};
    return $? ? '' : $text;
}

sub run {
    my ( $user, @command ) = @_;
    my ( $uid, $gid, $home ) = ( getpwnam $user )[ 2, 3, 7 ] or die "the user $user does not exist\n";
    my $unit = read_properties();

    # A container may refuse a hard limit; the soft limit then still applies.
    system join ';', map { "prlimit --pid=$$ $_ 2>/dev/null || prlimit --pid=$$ " . s/\w+$//r } list_limits($unit) if $unit;
    setpriority 0, 0, 0;
    if ( open my $file, '>', '/proc/self/oom_score_adj' ) { syswrite $file, $unit =~ /^OOMScoreAdjust=(-?\d+)/m ? $1 : 0 }
    %ENV = ( PATH => $PATH, list_variables($unit) ) if $unit;
    @ENV{qw(HOME USER LOGNAME LC_ALL)} = ( $home, $user, $user, 'C' );
    chdir '/';
    unshift @command, '/usr/bin/setpriv', "--reuid=$uid", "--regid=$gid", '--init-groups' if $> != $uid;
    exec @command or die "cannot run $command[0]: $!\n";
}

run(@ARGV) if !caller;
1;
