# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# A switchover without an election. A standby that has the shutdown checkpoint of the demotion just before has all WAL that
# exists, so the other copies need not be asked for their positions. This also saves PAF's own check, which writes all dirty
# buffers of the standby while no client can write.
#
#   notification   on the target                                on the other nodes
#   pre-demote     notes the last record that it knows of
#   pre-promote    has a newer record, and WAL up to its end?   the election waits in the background
#   promote        pg_promote(), without PAF
#   post-promote   nothing to clear                             the waiting election is dropped
#
# In any other case the target leaves the promotion to PAF, and the other nodes report their positions after $ELECTION_S.
#
# Pacemaker runs one action at a time on each copy, and waits for the notifications of all copies. So a standby that keeps
# its role skips its monitor for $QUIET_S after a notification.
#
# What is called here without a definition is in server.pl or paf_shortcuts.pl.
package Switchover;
use strict;
use warnings;

my $ELECTION_S = $ENV{TUCHANKA_ELECTION_S} // 2;
my $QUIET_S    = 3;

sub meta { return $ENV{"OCF_RESKEY_CRM_meta_$_[0]"} // '' }

# The node to be promoted, if this transition exchanges the roles of two running copies and starts or stops none.
sub find_target {
    my ( $demoted, $promoted, @others ) = map { [ split ' ', meta("notify_${_}_uname") ] } qw(demote promote start stop);
    return '' if @{$demoted} != 1 || @{$promoted} != 1 || $demoted->[0] eq $promoted->[0] || grep { @{$_} } @others;
    return $promoted->[0];
}

# Each step leaves a note for the next step alone; every other action but a monitor removes it.
sub take_note {
    open my $file, '<', $_[0] or return '';
    return unlink( $_[0] ) ? readline($file) // '' : '';
}

sub write_note {
    my ( $path, $text ) = @_;
    open my $file, '>', $path or return;
    return syswrite( $file, $text ) && $file;
}

# Returns whether the notification has been dealt with.
sub notify {
    my ( $note, $folder ) = @_;
    my $kind = meta('notify_type') . '-' . meta('notify_operation');
    return 0 if $kind !~ /^(?:pre-demote|pre-promote|post-promote)$/;
    my $noted  = take_note($note);
    my $target = find_target() or return 0;
    write_note( "$note.quiet", 1 ) if !grep { $_ eq meta('on_node') } $target, split ' ', meta('notify_demote_uname');
    return $noted eq 'no election' if $kind eq 'post-promote';
    return $kind eq 'pre-promote' && defer_election($note) if $target ne meta('on_node');
    { package main; require "$folder/$_.pl" for qw(server last_record) }
    my $record = LastRecord::query_told() // return 0;
    return write_note( $note, "before $record" ) if $kind eq 'pre-demote';
    return 0 if $noted !~ /^before / || $noted eq "before $record" || !$record;
    return LastRecord::is_end_of_wal($record) && write_note( $note, 'received' );
}

# Returns true to Pacemaker at once, and false in the background if no promotion has ended in time.
sub defer_election {
    my ($note) = @_;
    my $file = write_note( $note, 'no election' ) or return 0;
    my $pid  = fork;
    return 1 if $pid;
    if ( defined $pid ) {
        open STDIN,  '<', '/dev/null';
        open STDOUT, '>', '/dev/null';
        open STDERR, '>', '/dev/null';
        setpgrp;
        select undef, undef, undef, $ELECTION_S;
    }
    return !( ( stat $file )[3] && unlink $note );
}

# Returns whether the action is the promotion of a target that has received everything.
sub begin_action {
    my ( $note, $action ) = @_;
    unlink "$note.quiet";
    return take_note($note) eq 'received' && $action eq 'promote' && find_target() eq meta('on_node');
}

sub skips_monitor {
    my $noted = ( stat "$_[0].quiet" )[9] // return 0;
    return 1 if abs( time - $noted ) < $QUIET_S && meta('role') !~ /^(?:Promoted|Master)$/;
    unlink "$_[0].quiet";
    return 0;
}

# Returns the OCF status. The caller ends the wait when the replay stops making progress.
sub promote {
    my ($note) = @_;
    my %server = main::tuchanka_server();
    main::tuchanka_query( @{ $server{at} }, 'SELECT pg_promote( false )', \my @rows );
    my $is_asked = @rows && $rows[0][0] eq 't';
    until ( main::tuchanka_is_done( $server{data}, 'promote' ) ) {
        if ( !$is_asked || main::tuchanka_is_done( $server{data}, 'stop' ) ) {
            print STDERR 'ocf-exit-reason:the server ', $is_asked ? 'ended during its promotion' : 'refused pg_promote()', "\n";
            return 1;
        }
        select undef, undef, undef, 0.005;
    }
    write_note( $note, 'no election' );
    my $message = 'INFO: Promote complete, without an election: it had the shutdown checkpoint of the old primary';
    main::tuchanka_system( 'logger', '-t', "pgsqlms($ENV{OCF_RESOURCE_INSTANCE})", '-p', 'daemon.info', $message );
    return 0;
}

1;
