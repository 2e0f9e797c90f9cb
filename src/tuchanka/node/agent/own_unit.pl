# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Moves the server of an instance out of pacemaker.service, into postgres-instance@INSTANCE.service. There a backend that
# the kernel kills for lack of memory does not stop Pacemaker, and the server's log does not count against Pacemaker's
# rate limit in the journal.
#
# The server is moved after its start, by a background process. No start or failover waits for systemd, and a server that
# first aid or an administrator has started is moved by the next monitor.
package OwnUnit;
use strict;
use warnings;
use Common;

my $TRIES   = 10;
my $AGAIN_S = 60;    # after a failure
my @MANAGER = qw(org.freedesktop.systemd1 /org/freedesktop/systemd1 org.freedesktop.systemd1.Manager);

my $unit = "postgres-instance\@$INSTANCE.service";

# The argument says whether the server is about to be started. Returns at once.
sub move_in_background {
    my ($starts) = @_;
    return if abs( measure_age($UNIT_FAILED) ) < $AGAIN_S;
    return if !$starts && !grep { is_outside($_) } grep { defined } ( list_process_tree() )[ 0, 1 ];
    return if fork // 1;
    detach();
    for ( 1 .. $TRIES ) {
        sleep 1 if $starts;
        last    if list_process_tree();
    }
    if ( my $error = move_server() ) {
        mkdir $RUN;
        touch_file($UNIT_FAILED);
        log_warning("cannot move the server to $unit: $error");
    }
    exit $OK;
}

# Returns systemd's error, if any. The postmaster is moved first, so that it forks no more processes outside; systemd
# refuses a list in which a process has ended.
sub move_server {
    my $error = '';
    for ( 1 .. $TRIES ) {
        my ( $postmaster, @children ) = list_process_tree() or return '';
        my @outside = is_outside($postmaster) ? $postmaster : grep { is_outside($_) } @children or return '';
        $error = run( 'systemctl', 'start', $unit )
            || run( 'busctl', 'call', @MANAGER, 'AttachProcessesToUnit', 'ssau', $unit, '/', scalar @outside, @outside );
    }
    return $error || 'its processes stay in their control group';
}

# Returns the postmaster, and then its children from the oldest on.
sub list_process_tree { return map { ( $_, list_children($_) ) } find_postmaster() || () }

sub is_outside {
    my $groups = read_file("/proc/$_[0]/cgroup");
    return $groups ne '' && $groups !~ m{/\Q$unit\E(?:/|$)}m;
}

# Returns the command's output if it has failed.
sub run {
    open my $output, '-|', 'sh', '-c', 'exec timeout 5 "$@" 2>&1', 'sh', @_ or return "$!";
    my $text = join ' ', map { s/\s+$//r } readline $output;
    return close $output ? '' : $text || "$_[0] has failed";
}

1;
