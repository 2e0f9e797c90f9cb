# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# After a clean stop of the primary, no standby is promoted without the primary's last WAL record. The election covers
# only running copies, so "pcs node standby", "systemctl stop pacemaker" and a reboot would promote a standby however far
# behind it is.
#
# The demotion tells every other node with a copy where the shutdown checkpoint is, by a private attribute of that node: it
# outlasts the old primary's departure, and starts no new transition. A standby that lacks the record refuses its promotion,
# gives up its score, and notes the position on its disk. The instance then waits for the old primary, or for an administrator
# who gives a node a score of at least $OVERRIDE_SCORE.
package LastRecord;
use strict;
use warnings;
use Common;

my $POSITION = q{greatest( pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn() ) - '0/0'};
my ( $LEAST_BYTES, $MOST_BYTES ) = ( 112, 176 );    # a checkpoint record, and the same with the header of a page that it crosses

my $ATTRIBUTE = "last-record-$INSTANCE";
my $before;    # the last checkpoint when the demotion of a running primary began

sub begin_demotion {
    $before = read_control()->{checkpoint} if find_postmaster() && is_in_state($IN_PRODUCTION);
    return;
}

# Only a shutdown checkpoint is its own redo position. A standby that max_lag has kept from being promoted may have caught up
# while the primary stopped, so it gets a score again: the refusal below protects it from now on. Returns the record's
# timeline and position, if there is such a record.
sub end_demotion {
    my ( $limits_lag, @nodes ) = @_;
    my ( $checkpoint, $redo, $timeline ) = @{ read_control() }{qw(checkpoint redo timeline)};
    return if !defined $before || !defined $checkpoint;
    return if $checkpoint == $before || $checkpoint != $redo;
    announce( $timeline, $checkpoint, @nodes );
    set_score( $_, 1 ) for grep { $_ ne $NODE && $limits_lag && read_score($_) < 0 } @nodes;
    return ( $timeline, $checkpoint );
}

sub announce {
    my ( $timeline, $lsn, @nodes ) = @_;
    my $record  = join '-', read_control()->{system}, $timeline, $lsn;
    my @updates = map { start_program( make_attribute_command( $ATTRIBUTE, $_ ), "--update=$record" ) } grep { $_ ne $NODE } @nodes;
    () = readline $_ for @updates;
    return ( $timeline, $lsn );
}

# A crashed primary has no shutdown checkpoint, and names the place of one that would end with its WAL.
sub announce_end {
    my ( $timeline, $end, @nodes ) = @_;
    return announce( $timeline, $end - $LEAST_BYTES, @nodes );
}

sub has_refused { return -e $REFUSAL_NOTE }

# Returns why this standby may not be promoted, or nothing.
sub check_promotion {
    my $announced = query_announced_record() // query_announced_record();
    return 'Pacemaker does not say whether the primary was stopped cleanly' if !defined $announced && read_score($NODE) < $OVERRIDE_SCORE;
    my ($lacking) = grep { $_ && is_missing($_) } $announced, read_file($REFUSAL_NOTE) =~ /^([\d-]+)$/;
    if ( !defined $lacking || read_score($NODE) >= $OVERRIDE_SCORE ) {
        unlink $REFUSAL_NOTE;
        return;
    }
    return refuse($lacking);
}

# Returns why this standby may not be promoted, if it cannot replay WAL that it has confirmed to the primary.
sub check_replay {
    require 'received_wal.pl';
    Server::keep_session();
    my @damage = ReceivedWal::find_damage();
    Server::close_session();
    return if !@damage || read_score($NODE) >= $OVERRIDE_SCORE;
    return refuse( join '-', read_control()->{system}, find_newest_timeline(), @damage );
}

# The record of damage has a fourth number: the end of the received WAL.
sub refuse {
    my ($record) = @_;
    my ( undef, undef, $lsn, $received ) = split /-/, $record;
    write_note($record);
    set_score( $NODE, -1 );
    return 'its WAL is damaged at ' . format_lsn($lsn) . ' and was confirmed up to ' . format_lsn($received) if $received;
    return 'it lacks the last WAL of the primary, which was stopped cleanly at ' . format_lsn($lsn);
}

# Returns the record that was last announced to this node: empty if there is none, undef if Pacemaker did not answer.
sub query_announced_record { return read_attribute( $ATTRIBUTE, $NODE ) }

# Whether the WAL of this standby ends with the record, its replay is not paused, and it has not refused a promotion.
sub is_end_of_wal {
    my ( $system, $timeline, $checkpoint ) = split /-/, $_[0];
    return 0 if has_refused();
    return 0 if ( read_control()->{system} // '' ) ne $system || find_newest_timeline() != $timeline;
    my ($row) = Server::fetch_rows("SELECT $POSITION WHERE NOT pg_is_wal_replay_paused()");
    return $row && $row->[0] >= $checkpoint + $LEAST_BYTES && $row->[0] <= $checkpoint + $MOST_BYTES;
}

# A power loss leaves the earlier note or the new note. Without space for its text, the note still marks the refusal.
sub write_note {
    my ($record) = @_;
    my @directories = ( find_parent( find_parent($REFUSAL_NOTE) ), find_parent($REFUSAL_NOTE) );
    mkdir $_ for @directories;
    open my $file, '>', "$REFUSAL_NOTE.new" or return;
    print {$file} "$record\n";
    return if !sync_file($file) && -e $REFUSAL_NOTE;
    return rename( "$REFUSAL_NOTE.new", $REFUSAL_NOTE ) && sync_file( $file, @directories );
}

# Whether this standby lacks a record of its own database system and newest timeline. A standby that refuses the agent's
# login is judged by its WAL files.
sub is_missing {
    my ( $system, $timeline, $checkpoint ) = split /-/, $_[0];
    return 0 if ( read_control()->{system} // $system ) ne $system || find_newest_timeline() > $timeline;
    my ($row) = Server::fetch_rows("SELECT $POSITION");
    return 0 if $row && $row->[0] > $checkpoint;
    my ($found) = Server::read_wal( 3, $timeline, format_lsn($checkpoint), '--limit=1' )->{records} =~ /lsn: (\S+),.* CHECKPOINT_SHUTDOWN /;
    return !$found || parse_lsn($found) != $checkpoint;
}

1;
