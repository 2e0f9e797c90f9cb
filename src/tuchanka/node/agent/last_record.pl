# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# After a clean stop of the primary, no standby is promoted without the primary's last WAL record. PAF checks that only where
# the old primary stays a standby, so "pcs node standby", "systemctl stop pacemaker" and a reboot would promote a standby
# however far behind it is.
#
# The demotion tells every other node with a copy where the shutdown checkpoint is, by a private attribute of that node: it
# outlasts the old primary's departure, and starts no new transition. A standby that lacks the record refuses its promotion,
# gives up its score, and notes the position on its disk. The instance then waits for the old primary, or for an administrator
# who gives a node a score of at least $ANYWAY.
#
# What is called here without a definition is in server.pl.
package LastRecord;
use strict;
use warnings;

my $ANYWAY = 100_000;
my $NOTES  = $ENV{TUCHANKA_LAST_RECORDS} // '/var/lib/tuchanka/last-record';

my $POSITION = q{greatest( pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn() ) - '0/0'};
my ( $LEAST_BYTES, $MOST_BYTES ) = ( 112, 176 );    # a checkpoint record, and the same with the header of a page that it crosses

my ($instance) = ( $ENV{OCF_RESOURCE_INSTANCE} // '' ) =~ /^([^:]*)/;
my $here       = $ENV{OCF_RESKEY_CRM_meta_on_node} // '';
my %server     = main::tuchanka_server();
my @attribute  = ( 'attrd_updater', '--private', "--name=last-record-$instance" );
my $before;    # the last checkpoint when the demotion of a running primary began

# The system identifier, the last checkpoint, its redo position and its timeline (pg_control.h).
sub read_control {
    open my $file, '<:raw', "$server{data}/global/pg_control" or return;
    my $read = sysread $file, my $head, 52;
    return ( $read // 0 ) == 52 ? unpack( 'Q x24 Q Q L', $head ) : ();
}

sub begin_demotion {
    $before = ( read_control() )[1] if main::tuchanka_runs( $server{data} ) && main::tuchanka_state( $server{data} ) == 6;
    return;
}

# Only a shutdown checkpoint is its own redo position. A standby that max_lag has kept from being promoted may have caught up
# while the primary stopped, so it gets a score again: the refusal below protects it from now on. Returns the record's
# timeline and position, if there is such a record.
sub end_demotion {
    my ( $limits_lag, @nodes ) = @_;
    my ( $system, $checkpoint, $redo, $timeline ) = read_control() or return;
    return if !defined $before || $checkpoint == $before || $checkpoint != $redo;
    my @others = grep { $_ ne $here } @nodes;
    my @updates = map { start( @attribute, "--node=$_", "--update=$system-$timeline-$checkpoint" ) } @others;
    () = readline $_ for @updates;
    set_score( $_, 1 ) for grep { $limits_lag && score($_) < 0 } @others;
    return ( $timeline, $checkpoint );
}

sub has_refused { return -e "$NOTES/$instance" }

# Returns why this standby may not be promoted, or nothing.
sub refusal {
    my $note = "$NOTES/$instance";
    my ($lacking) = grep { $_ && lacks($_) } query_told(), read_note($note);
    if ( !defined $lacking || score($here) >= $ANYWAY ) {
        unlink $note;
        return;
    }
    write_note( $note, $lacking );
    set_score( $here, -1 );
    return 'it lacks the last WAL of the primary, which was stopped cleanly at ' . position_text( ( split /-/, $lacking )[2] );
}

# The record that this node was told last: empty if there is none, undef if Pacemaker did not answer.
sub query_told {
    my $said = output( @attribute, "--node=$here", '--query' );
    return $said =~ /value="([\d-]*)"/ ? $1 : $said =~ /attribute does not exist/ ? '' : undef;
}

# Whether the WAL of this standby ends with the record, its replay is not paused, and it has not refused a promotion.
sub is_end_of_wal {
    my ( $system, $timeline, $checkpoint ) = split /-/, $_[0];
    return 0 if has_refused();
    return 0 if ( ( read_control() )[0] // '' ) ne $system || find_newest_timeline() != $timeline;
    my ($row) = main::tuchanka_ask( \%server, "SELECT $POSITION WHERE NOT pg_is_wal_replay_paused()" );
    return $row && $row->[0] >= $checkpoint + $LEAST_BYTES && $row->[0] <= $checkpoint + $MOST_BYTES;
}

sub find_newest_timeline {
    opendir my $files, "$server{data}/pg_wal" or return 0;
    my ($newest) = sort { $b <=> $a } map { /^([0-9A-F]{8})[0-9A-F]{16}$/ ? hex $1 : () } readdir $files;
    return $newest // 0;
}

# A power loss leaves the earlier note or the new note. Without space for its text, the note still marks the refusal.
sub write_note {
    my ( $note, $record ) = @_;
    my @directories = ( $NOTES =~ s{/[^/]*$}{}r, $NOTES );
    mkdir $_ for @directories;
    open my $file, '>', "$note.new" or return;
    print {$file} "$record\n";
    return if !main::tuchanka_sync($file) && -e $note;
    return rename( "$note.new", $note ) && main::tuchanka_sync( $file, @directories );
}

sub read_note {
    open my $file, '<', $_[0] or return;
    return ( readline($file) // '' ) =~ /^([\d-]+)$/;
}

# The record of another database system or of an earlier timeline is of no concern. A standby that refuses the agent's
# login is judged by its WAL files.
sub lacks {
    my ( $system, $timeline, $checkpoint ) = split /-/, $_[0];
    my ($own_system) = read_control();
    return 0 if ( $own_system // '' ) ne $system || find_newest_timeline() > $timeline;
    my ($row) = main::tuchanka_ask( \%server, "SELECT $POSITION" );
    return 0 if $row && $row->[0] > $checkpoint;
    my @record = ( '--path', "$server{data}/pg_wal", '--timeline', $timeline, '--start', position_text($checkpoint), '--limit', 1 );
    return main::tuchanka_says( 3, 'pg_waldump', @record ) !~ /CHECKPOINT_SHUTDOWN/;
}

sub position_text { return sprintf '%X/%X', $_[0] >> 32, $_[0] & 0xFFFFFFFF }

sub score_words { return ( qw(crm_attribute --quiet --lifetime=forever), "--node=$_[0]", "--name=master-$instance" ) }

sub score {
    my $said = output( score_words( $_[0] ), '--query' );
    return $said =~ /^\+?INFINITY/m ? 1_000_000 : $said =~ /^(-?\d+)/m ? $1 : 0;
}

sub set_score { return system score_words( $_[0] ), "--update=$_[1]" }

sub output { return join '', map { readline $_ } start(@_) }

# Returns the program's output as a handle.
sub start {
    my $pid = open( my $said, '-|' ) // return;
    if ( !$pid ) {
        open STDERR, '>&', \*STDOUT;    # that an attribute is not set
        exec @_ or CORE::exit 1;
    }
    return $said;
}

1;
