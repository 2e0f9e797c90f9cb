# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Lets the standby of a synchronous pair take over from a primary whose crash recovery would take long.
#
# The recovery goes on until Pacemaker demotes the primary, so a failure here costs nothing. The standby first gets the unsent
# end of the WAL. The timelines then fork at the crashed copy's last record, and that copy follows without a rewind. If the
# recovery ends before the standby has all WAL, the primary stays. So no commit is lost that the recovery would keep.
#
# A recovery writes WAL of its own before pg_control shows its checkpoint: an OVERWRITE_CONTRECORD after an unfinished record, and
# the checkpoint record itself. So the killed copy counts as diverged until its WAL has been read again.
package CrashFailover;
use strict;
use warnings;
use Common;
require "$_.pl" for qw(postmaster pair);

my $LONG_BYTES = 192 << 20;    # with a local SSD, this replay takes twice as long as a switchover
my $PART_BYTES = 2 << 20;      # the keeper does nothing else while it sends a part
my ( $BEGIN_S, $STALL_S, $ASK_S, $REREAD_S, $VALID_S, $SCORE ) = ( 30, 2, 3, 8, 30, 9000 );

# postgres-watch calls this when a primary's WAL writer has ended.
sub consider {
    return if Pair::is_sole() || !wait_for_recovery();
    my ( $control, $timeline ) = ( read_control(), find_newest_timeline() );
    my $wal = Server::read_wal( $ASK_S, $timeline, 'last', '--quiet' );
    return if $wal->{verdict} ne 'end' || $wal->{end} - $control->{redo} < $LONG_BYTES;
    my $standby = ask_standby();
    my $reason  = find_obstacle( $standby, $timeline, $control->{redo}, $wal->{end} );
    return log_warning("the primary recovers in place, because $reason") if $reason;
    my ( $received, $fork ) = ( $standby->{received}, $wal->{end} );
    my $has_all = send_wal( $timeline, $received, $fork ) && wait_for_replay( $standby, $fork );
    return log_warning('the primary recovers in place, because its standby lacks WAL') if !$has_all;
    return if !is_recovering() || !-e $PERMIT || Pair::is_sole();
    my $note = join ' ', $control->{checkpoint}, $fork, $timeline, $fork > $received ? $fork : $received;
    return if !replace_file( $FAILOVER_NOTE, $note, 0644 ) || set_score( $standby->{node}, $SCORE );
    my $megabytes = ( $fork - $control->{redo} ) >> 20;
    return log_warning("the primary has $megabytes MB of WAL to replay, so $standby->{node} takes over");
}

# The startup process begins when every process has ended that could write WAL.
sub is_recovering { return !-e $STANDBY_SIGNAL && scalar Postmaster::list_named('startup') }

sub wait_for_recovery {
    my $deadline = read_clock() + $BEGIN_S;
    until ( is_recovering() ) {
        return 0 if !-e $PERMIT || read_clock() > $deadline;
        pause(0.02);
    }
    return 1;
}

sub ask_standby {
    my %standby;
    ( @standby{qw(node timeline received replayed)}, my @slots ) = split ' ', Pair::ask( $INSTANCE, 'standby', $ASK_S );
    return $standby{replayed} ? { %standby, slots => \@slots } : undef;
}

sub find_obstacle {
    my ( $standby, $timeline, $redo, $end ) = @_;
    return 'its standby is not ready' if !$standby || $standby->{timeline} != $timeline || read_score( $standby->{node} ) <= 0;
    return 'its standby is behind'    if $end - $standby->{replayed} > ( $end - $redo ) / 4;
    my ($lost) = grep { !is_among( $_, @{ $standby->{slots} } ) } list_logical_slots();
    return $lost && "its standby lacks the logical slot $lost";
}

# A slot's state has its name and its database after a header (ReplicationSlotOnDisk in slot.c). An unreadable slot counts.
sub list_logical_slots {
    my $is_logical = sub { length $_[0] < 84 || unpack 'x80 L', $_[0] };
    return Server::run_as_owner( sub { map { m{([^/]+)$} } grep { -d && $is_logical->( read_file("$_/state") ) } glob "$DATA/pg_replslot/*" } );
}

# Returns whether the standby has stored the WAL between two LSNs before the recovery has ended.
sub send_wal {
    my ( $timeline, $start, $end ) = @_;
    while ( $start < $end ) {
        my $part_end = $start + $PART_BYTES < $end ? $start + $PART_BYTES : $end;
        return 0 if !is_recovering();
        my $is_stored = Pair::ask( $INSTANCE, "extend $timeline $start $part_end", $ASK_S ) eq 'yes';
        $start = $is_stored ? $part_end : wait_for_archived_wal( $timeline, $start ) || return 0;
    }
    return 1;
}

# A standby refuses a part while it restores that WAL from the archive. Returns the new end of its WAL, or 0 if it gets no further.
sub wait_for_archived_wal {
    my ( $timeline, $start ) = @_;
    my $deadline = read_clock() + $STALL_S;
    while ( is_recovering() && read_clock() < $deadline ) {
        my $standby = ask_standby() // return 0;
        return $standby->{received} if $standby->{timeline} == $timeline && $standby->{received} > $start;
        pause(0.03);
    }
    return 0;
}

# Returns whether the standby has replayed up to an LSN, which proves that its WAL is intact. A promotion would wait, too.
sub wait_for_replay {
    my ( $standby,  $end )      = @_;
    my ( $replayed, $advanced ) = ( $standby->{replayed}, read_clock() );
    while ( $replayed < $end ) {
        return 0 if read_clock() > $advanced + $STALL_S || !is_recovering();
        pause(0.03);
        my $now = ask_standby() // return 0;
        ( $replayed, $advanced ) = ( $now->{replayed}, read_clock() ) if $now->{replayed} > $replayed;
    }
    return 1;
}

# Returns the last checkpoint, the fork, and the standby's timeline and LSN, which may be in an unfinished record after the fork.
# The end of the recovery writes a checkpoint before any client can commit, and so voids the note.
sub read_note {
    my @note = split ' ', read_file($FAILOVER_NOTE);
    return @note && abs( measure_age($FAILOVER_NOTE) ) < $VALID_S && $note[0] == ( read_control()->{checkpoint} // 0 ) ? @note : ();
}

# For a demotion: ends the recovery, and returns the fork and the standby's timeline and LSN; nothing if the note is void.
# A killed process runs no more, even if it still waits for the disk.
sub end_recovery {
    my ( undef, $fork, @end ) = read_note() or return;
    return if Pair::is_sole();
    kill 'KILL', find_postmaster() || (), list_server_processes();
    return if !( read_note() && unlink $FAILOVER_NOTE );
    replace_file( $DIVERGED_MARK, "@end" );
    return ( $fork, @end );
}

# Removes the mark, and returns true, if the WAL of the killed copy ends at the fork. A write may complete until its process exits.
sub clear_mark {
    my ( $fork, $timeline ) = @_;
    return 0 if !Postmaster::kill_all( 600, 600 );
    my $wal = Server::read_wal( $REREAD_S, $timeline, 'last', '--quiet' );
    return 0 if $wal->{verdict} ne 'end' || $wal->{end} != $fork;
    unlink $DIVERGED_MARK;
    return 1;
}

1;
