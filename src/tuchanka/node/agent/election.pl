# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Lets only the copy with the most WAL be promoted. The scores are as old as the primary's last monitor, so they only name a
# candidate.
#
# Before the promotion, each other running copy publishes its position as "TIMELINE#LSN", both decimal, in a private attribute.
# A candidate that is behind gives its score to the best copy, and fails; Pacemaker then promotes that copy. PAF uses the same
# attribute, so that nodes with either agent can elect together.
package Election;
use strict;
use warnings;
use Common;
require 'server.pl';

my $ATTRIBUTE = "lsn_location-$INSTANCE";
my $POLLS     = 200;    # of 0.05 s, for the position of another copy

# Returns the nodes, other than the candidate, that have a running copy at the time of the promotion. A primary that
# Pacemaker recovers in place needs no election.
sub list_rivals {
    my ($candidate) = list_nodes('promote') or return;
    return if is_among( $candidate, list_nodes('promoted') );
    my %runs = map { $_ => 1 } list_nodes('promoted'), list_nodes('unpromoted');
    delete @runs{ list_nodes('stop') };
    $runs{$_} = 1 for list_nodes('start');
    return grep { $_ ne $candidate } sort keys %runs;
}

# Returns when the attribute is visible, because the candidate must not read the position of an earlier election.
sub publish_position {
    return $OK if !is_among( $NODE, list_rivals() );
    my $position = join '#', find_position();
    system make_attribute_command( $ATTRIBUTE, $NODE ), $position ? "--update=$position" : '--delete';
    for ( 1 .. $POLLS ) {
        last if ( read_attribute( $ATTRIBUTE, $NODE ) // 'unknown' ) eq $position;
        pause(0.01);
    }
    return $position ? $OK : report_failure( $ERR_GENERIC, 'the end of its WAL is unknown' );
}

sub clear_position { return read_attribute( $ATTRIBUTE, $NODE ) && system make_attribute_command( $ATTRIBUTE, $NODE ), '--delete' }

# Returns why this copy may not be promoted, or nothing. With a rule of failover_quorum.pl, that file decides whether enough
# copies have taken part, and a copy without a position counts as missing.
sub check_promotion {
    my ($quorum_rule) = @_;
    return 'only Pacemaker can hold the election that a promotion needs' if !is_among( $NODE, list_nodes('promote') );
    return if is_among( $NODE, list_nodes('promoted') );
    my @rivals = list_rivals();
    return if !@rivals && !$quorum_rule;
    my ( $winner, @best ) = ( $NODE, find_position() );
    if ( @rivals && !@best ) {
        set_score( $NODE, -1 ) if $quorum_rule;    # or Pacemaker would repeat the promotion as a recovery in place
        return 'the end of its WAL is unknown';
    }
    my @present = ($NODE);
    for my $rival (@rivals) {
        my @position = wait_for_position($rival);
        return "$rival may have more WAL, and has not reported its position" if !@position && !$quorum_rule;
        next if !@position;
        push @present, $rival;
        ( $winner, @best ) = ( $rival, @position ) if ( $position[0] <=> $best[0] || $position[1] <=> $best[1] ) > 0;
    }
    my $objection = $quorum_rule && FailoverQuorum::check_election( $quorum_rule, \@best, @present );
    return $objection if $objection;
    return if $winner eq $NODE;
    set_score( $NODE,   1 );
    set_score( $winner, $BEST_STANDBY );
    return "$winner has more WAL, up to " . format_lsn( $best[1] ) . " on timeline $best[0]";
}

sub wait_for_position {
    my ($node) = @_;
    for ( 1 .. $POLLS ) {
        my @position = ( read_attribute( $ATTRIBUTE, $node ) // '' ) =~ /^(\d+)#(\d+)$/;
        return @position if @position;
        pause(0.05);
    }
    return;
}

# Returns the timeline and the LSN up to which this copy has WAL, or nothing. pg_control has a standby's timeline only after a
# restartpoint. A standby that has not asked for a stream yet may still be replaying its own files.
sub find_position {
    return split ' ', read_file($DIVERGED_MARK) if -s $DIVERGED_MARK;    # crash_failover.pl has given up the later WAL
    my $control = read_control();
    return if !%{$control};
    return ( $control->{timeline}, $control->{checkpoint} + 1 ) if $control->{state} == $SHUT_DOWN;
    my ($timeline) = sort { $b <=> $a } $control->{timeline}, find_newest_timeline();
    my ($row) = Server::fetch_rows(q{SELECT pg_last_wal_receive_lsn() - '0/0', pg_last_wal_replay_lsn() - '0/0'});
    my ( $received, $replayed ) = @{ $row // [] };
    my $end = $received || ( find_end_of_wal($timeline) // return );
    my ($lsn) = sort { $b <=> $a } grep { $_ } $replayed, $end;
    return $lsn ? ( $timeline, $lsn ) : ();
}

# Returns the LSN at which a replay would stop, or nothing. Gigabytes of WAL may follow the checkpoint, so only the last segment
# is read. Records after a hole do not count, because no promotion would replay them.
sub find_end_of_wal {
    my $wal = Server::read_wal( 5, $_[0], 'last', '--quiet' );
    return 0           if $wal->{verdict} eq 'empty';    # the timeline has just begun
    return $wal->{end} if $wal->{verdict} eq 'end' || $wal->{last};
    return;
}

1;
