# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Ties pgBackRest's asynchronous archive-push to one run of the server.
#
# pgBackRest detaches a process that pushes every waiting file, and leaves a receipt for each in a spool directory. A
# receipt has only the file's name, which may mean other WAL after a rewind, a restore or an upgrade. The process would
# also go on reading pg_wal after the server has stopped. So the processes and the spool end with the postmaster. A
# lost receipt does no harm: the file is compared with the archive's copy.
package Spool;
use strict;
use warnings;
use Fcntl       qw(LOCK_EX LOCK_NB);
use POSIX       ();
use Time::HiRes qw(sleep);

use constant { WATCH_S => 0.05, KILL_S => 0.01, KILL_ROUNDS => 100 };

sub option { return "--spool-path=$_[0]" }

# Returns the process ID and the start time of the postmaster (lines 1 and 3 of postmaster.pid), or ''.
sub read_server {
    open my $in, '<', 'postmaster.pid' or return '';
    my @lines = readline $in;
    return @lines > 2 ? "$lines[0]$lines[2]" : '';
}

# Says whether the spool was made for the server that runs now.
sub is_current {
    my ($spool) = @_;
    open my $in, '<', "$spool/server" or return 0;
    return join( '', readline $in ) eq read_server();
}

# Makes the spool, and starts a process that discards it once $is_stopping->() is true. Returns false if it can't.
sub prepare {
    my ( $spool, $is_stopping ) = @_;
    my $server = read_server() or return 0;
    if ( !-d $spool ) {
        mkdir $spool, 0700 or return 0;
        Bounded::keep( "$spool/server", $server );
    }
    open my $lock, '>>', "$spool/watcher" or return 0;
    return 1 if !flock $lock, LOCK_EX | LOCK_NB;
    my $watcher = fork // return 0;
    return 1 if $watcher;

    # PostgreSQL signals the archiver's process group, and its logger waits for the end of the inherited pipe.
    POSIX::setsid();
    open STDOUT, '>', '/dev/null';
    open STDERR, '>', '/dev/null';
    local $0 = "pgbackrest-push: watching $spool";
    while ( ( stat $lock )[3] ) {    # links: none after the spool was discarded
        discard($spool) if $is_stopping->() || read_server() ne $server;
        sleep WATCH_S;
    }
    POSIX::_exit(0);
}

# Kills the processes that use the spool, then deletes it. Returns whether there were any.
sub discard {
    my ($spool) = @_;
    return 0 if !-d $spool;
    my $rounds = 0;
    while ( $rounds < KILL_ROUNDS and my @groups = find_groups($spool) ) {
        kill 'KILL', map { -$_ } @groups;
        $rounds++;
        sleep KILL_S;
    }
    unlink "$spool/server";    # first: a spool that is half deleted belongs to no server
    require File::Path;
    File::Path::remove_tree( $spool, { error => \my $vanished } );
    return $rounds > 0;
}

# Returns the process groups of pgBackRest's processes for the spool; their workers are in the same groups.
sub find_groups {
    my $argument = "\0" . option( $_[0] ) . "\0";
    opendir my $processes, '/proc' or return;
    my @groups;
    for my $pid ( grep { /^\d+$/ } readdir $processes ) {
        open my $in, '<', "/proc/$pid/cmdline" or next;
        push @groups, getpgrp $pid if index( join( '', readline $in ), $argument ) >= 0;
    }
    return grep { $_ > 1 && $_ != getpgrp } @groups;
}

1;
