# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Moves the server of an instance out of pacemaker.service, into postgres-instance@INSTANCE.service. There a backend that
# the kernel kills for lack of memory does not stop Pacemaker, and the server's log does not count against Pacemaker's
# rate limit in the journal.
#
# The server is moved after its start, by a background process. No start or failover waits for systemd, and a server that
# first aid, an administrator or an earlier version of this agent has started is moved by the next monitor.
package OwnUnit;
use strict;
use warnings;

my $PROC    = $ENV{TUCHANKA_PROC} // '/proc';
my $TRIES   = 10;
my $AGAIN_S = 60;    # after a failure
my @MANAGER = qw(org.freedesktop.systemd1 /org/freedesktop/systemd1 org.freedesktop.systemd1.Manager);

my $data = $ENV{OCF_RESKEY_datadir} || $ENV{OCF_RESKEY_pgdata} || '/var/lib/pgsql/data';
my ($instance) = ( $ENV{OCF_RESOURCE_INSTANCE} // '' ) =~ /^([^:]*)/;
my $unit = "postgres-instance\@$instance.service";

# Arguments: the file that marks a failure, and whether the server is about to be started. Returns at once.
sub move_in_background {
    my ( $failed, $starts ) = @_;
    return if -e $failed && abs( time - ( stat _ )[9] ) < $AGAIN_S;
    return if !$starts && !grep { is_outside($_) } grep { defined } ( server_processes() )[ 0, 1 ];
    return if fork // 1;
    open STDIN,  '<', '/dev/null';
    open STDOUT, '>', '/dev/null';
    open STDERR, '>', '/dev/null';
    setpgrp;
    for ( 1 .. $TRIES ) {
        sleep 1 if $starts;
        last    if server_processes();
    }
    if ( my $error = move_server() ) {
        mkdir $failed =~ s{/[^/]*$}{}r;
        open my $mark, '>', $failed;
        utime undef, undef, $failed;
        system 'logger', '-p', 'daemon.warning', '-t', "pgsqlms($instance)", "WARNING: cannot move the server to $unit: $error";
    }
    exec 'true';    # skips the agent's END block
}

# Returns systemd's error, if any. The postmaster is moved first, so that it forks no more processes outside; systemd
# refuses a list in which a process has ended.
sub move_server {
    my $error = '';
    for ( 1 .. $TRIES ) {
        my ( $postmaster, @children ) = server_processes() or return '';
        my @outside = is_outside($postmaster) ? $postmaster : grep { is_outside($_) } @children or return '';
        $error = run( 'systemctl', 'start', $unit )
            || run( 'busctl', 'call', @MANAGER, 'AttachProcessesToUnit', 'ssau', $unit, '/', scalar @outside, @outside );
    }
    return $error || 'its processes stay in their control group';
}

# The postmaster, then its children from the oldest on. After a crash postmaster.pid may name any process.
sub server_processes {
    my ($pid) = read_file("$data/postmaster.pid") =~ /^(\d+)/ or return;
    my ( $current, $wanted ) = map { join ':', map { $_ // '' } ( stat $_ )[ 0, 1 ] } "$PROC/$pid/cwd", $data;
    return if $current ne $wanted;
    my @processes = ( $pid, split ' ', read_file("$PROC/$pid/task/$pid/children") );
    return @processes;
}

sub is_outside {
    my $groups = read_file("$PROC/$_[0]/cgroup");
    return $groups ne '' && $groups !~ m{/\Q$unit\E(?:/|$)}m;
}

sub read_file {
    open my $file, '<', $_[0] or return '';
    return join '', readline $file;
}

# Returns the command's output if it has failed.
sub run {
    open my $output, '-|', 'sh', '-c', 'exec timeout 5 "$@" 2>&1', 'sh', @_ or return "$!";
    my $text = join ' ', map { s/\s+$//r } readline $output;
    return close $output ? '' : $text || "$_[0] has failed";
}

1;
