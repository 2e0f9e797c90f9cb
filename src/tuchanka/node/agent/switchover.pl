# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# A switchover without an election. A standby that has the shutdown checkpoint of the demotion just before has all WAL that
# exists, so the other copies need not be asked for their positions.
#
#   notification   on the target                                on the other nodes
#   pre-demote     notes the last record that it knows of,
#                  and leaves a mark for restore_command
#   pre-promote    has a newer record, and WAL up to its end?   the election waits in the background
#   promote        asks no other copy, and leaves a mark
#                  for the role check
#   post-promote   nothing to clear                             the waiting election is dropped
#
# In any other case the target holds an election, and the other nodes report their positions after $ELECTION_S.
#
# Pacemaker runs one action at a time on each copy, and waits for the notifications of all copies. So a standby that keeps
# its role skips its monitor for $QUIET_S after a notification.
package Switchover;
use strict;
use warnings;
use Common;

my $ELECTION_S = $ENV{TUCHANKA_ELECTION_S} // 2;
my $QUIET_S    = 3;
my $FETCH_MARK = "$SOCKETS/$INSTANCE.last-segment";    # pgbackrest-fetch does not ask the archive for the unfinished segment
my $ROLE_MARK  = "$RUN/$INSTANCE.promoting";           # role-check does not wait until Pacemaker has recorded the promotion

# The node to be promoted, if this transition exchanges the roles of two running copies and starts or stops none.
sub find_target {
    my ( $demoted, $promoted, @others ) = map { [ list_nodes($_) ] } qw(demote promote start stop);
    return '' if @{$demoted} != 1 || @{$promoted} != 1 || $demoted->[0] eq $promoted->[0] || grep { @{$_} } @others;
    return $promoted->[0];
}

# Each step leaves a note for the next step alone; every other action but a monitor removes it.
sub take_note {
    open my $file, '<', $SWITCHOVER_NOTE or return '';
    return unlink($SWITCHOVER_NOTE) ? readline($file) // '' : '';
}

sub write_note {
    my ($text) = @_;
    open my $file, '>', $SWITCHOVER_NOTE or return;
    return syswrite( $file, $text ) && $file;
}

# Returns whether one of the three notifications above has been dealt with.
sub handle_notification {
    my $kind   = read_notification();
    my $noted  = take_note();
    my $target = find_target() or return 0;
    touch_file($QUIET_MARK) if !is_among( $NODE, $target, list_nodes('demote') );
    return $noted eq 'no election' if $kind eq 'post-promote';
    return $kind eq 'pre-promote' && defer_election() if $target ne $NODE;
    require "$_.pl" for qw(server last_record);
    my $record = LastRecord::query_announced_record() // return 0;
    if ( $kind eq 'pre-demote' ) {
        Server::open_as_owner( '>', $FETCH_MARK );
        return write_note("before $record");
    }
    return 0 if $noted !~ /^before / || $noted eq "before $record" || !$record;
    return LastRecord::is_end_of_wal($record) && write_note('received');
}

# Returns true to Pacemaker at once, and false in the background if no promotion has ended in time.
sub defer_election {
    my $file = write_note('no election') or return 0;
    my $pid  = fork;
    return 1 if $pid;
    if ( defined $pid ) {
        detach();
        pause($ELECTION_S);
    }
    return !( ( stat $file )[3] && unlink $SWITCHOVER_NOTE );
}

# Returns whether the action is the promotion of a target that has received everything.
sub begin_action {
    my ($action) = @_;
    unlink $QUIET_MARK, $ROLE_MARK;
    my $has_all_wal = take_note() eq 'received' && $action eq 'promote' && find_target() eq $NODE;
    unlink $FETCH_MARK if !$has_all_wal;
    return $has_all_wal;
}

sub can_skip_monitor {
    return 1 if abs( measure_age($QUIET_MARK) ) < $QUIET_S && !is_promoted_role();
    unlink $QUIET_MARK;
    return 0;
}

sub announce_promotion { return touch_file($ROLE_MARK) }

sub note_promotion {
    unlink $FETCH_MARK;
    return write_note('no election');
}

1;
