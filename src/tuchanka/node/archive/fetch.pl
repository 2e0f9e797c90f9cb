#!/usr/bin/perl
# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# restore_command: gets one file of the WAL from the archive, within a deadline.
#
#   pgbackrest-fetch STANZA NAME TARGET
#
# A standby asks for WAL and for timelines whenever its primary is away, several times a second, and once more while it is
# promoted: an archive that hangs must cost a failover nothing. So a failure is remembered for BREAKER_S seconds, and an
# absent file for a second, or throughout a quick promotion or switchover. A standby reads a complete segment from pg_wal.
#
# PostgreSQL follows the highest timeline whose history this program returns, and numbers its own next timeline above that.
# README.md in this directory of the source says which histories a standby gets, and why.
#
# With ARCHIVE_FETCH=patient in the environment (pg_rewind, a restore) nothing is remembered, and the deadline is long.
#
# Exit status: 0 it is there, 1 it isn't. Never another one: PostgreSQL ends its recovery for one above 125.
#
# Settings, NAME=value in /etc/tuchanka/archive.conf: FETCH_TIMEOUT_S, BREAKER_S, DELAYED for a delayed replica, and SECOND.
use strict;
use warnings;

eval { require( __FILE__ =~ s{[^/]*$}{}r . 'pgbackrest-bounded.pl' ) } or exit 1;

use constant { ABSENT_S => 1, PROMOTION_S => 3, STREAM_S => 4, SWITCHOVER_S => 60, IN_ADVANCE_S => 5, PATIENT_S => 120 };
use constant { ABSENT_MOST => 16, FOUND => 0, ABSENT => 1, UNKNOWN => 2 };
use constant { PAGE_BYTES => 8192, PAGE_HEADER_BYTES => 24, SEGMENT_HEADER_BYTES => 40 };
use constant { CHOICE => 'tuchanka.timelines', TAKEN => 'tuchanka.taken-timeline' };
use constant PLACEHOLDER => "# This number is reserved for a timeline that the cluster does not follow.\n";

my ( $stanza, $wanted, $target ) = @ARGV;
if ( @ARGV != 3 ) {
    print STDERR "usage: pgbackrest-fetch STANZA NAME TARGET\n";
    exit 1;
}
my %settings = ( FETCH_TIMEOUT_S => 5, BREAKER_S => 10, Bounded::settings() );
my $patient  = ( $ENV{ARCHIVE_FETCH} // '' ) eq 'patient';
my ( $absent, $last_answer, $stream_first ) = map { Bounded::until_boot("$stanza.$_") } qw(fetch-absent fetch-last stream-first);
my @repositories = Bounded::list_repositories( $settings{SECOND} );

# PostgreSQL's startup process leads the process group of its restore_command.
my $startup = '/proc/' . getpgrp;
my ($programs) = -e 'standby.signal' ? ( readlink("$startup/exe") // '' ) =~ m{^(.*)/postgres(?: \(deleted\))?$} : ();

my $is_found = eval { $wanted =~ /^([0-9A-F]{8})\.history$/ ? get_history( hex $1 ) : get_segment() };
Bounded::note( $stanza, "$wanted is not fetched: $@" ) if $@;
exit( $is_found ? 0 : 1 );

# --- Segments

sub get_segment {
    if ($programs) {
        record_answer('segment');
        drop_placeholders();
        return 0 if is_end_of_switchover() || has_whole_segment() || passes_fork() || leaves_to_stream();
    }
    fetch($wanted) == FOUND or return 0;
    unlink $stream_first if $programs;
    return 1;
}

# PostgreSQL falls back to an ancestor's segment while the archive lacks that of the new timeline, and replays it past the fork.
# The stream has the right segment. A promotion gets the ancestor's, because no other file has the commits up to the fork.
sub passes_fork {
    my ( $timeline, $high, $low ) = map { hex } $wanted =~ /^(\w{8})(\w{8})(\w{8})$/ or return 0;
    my $fork = find_fork( read_history( find_highest_history() ), $timeline ) or return 0;
    return ( $high << 32 ) + ( $low + 1 ) * read_control()->{segment_bytes} > $fork && !is_promoting();
}

# A copy that has to catch up with a running primary has this mark until it streams, stops or is promoted. A stream is
# faster than the archive, and protects commits before the replay has caught up. A server that still asks for a segment after
# STREAM_S cannot stream that segment, and goes on with the archive.
sub leaves_to_stream {
    return 0 if !-e $stream_first || is_promoting();
    my $segment = substr $wanted, 8;    # on any timeline
    Bounded::keep( $stream_first, "$segment " . Bounded::now() ) if read_file($stream_first) !~ /^\Q$segment\E /;
    return read_file($stream_first) =~ / ([\d.]+)$/ && Bounded::recent( "$1", STREAM_S );
}

# A primary that hands its role over never archives the segment with its shutdown checkpoint. The resource agent marks the
# target, and removes the mark before any promotion that is not known to have that checkpoint.
sub is_end_of_switchover {
    return 0 if !is_switchover();
    my $bytes = -s "pg_wal/$wanted" or return 0;
    my ( $timeline, $high, $low ) = map { hex } $wanted =~ /^(\w{8})(\w{8})(\w{8})$/ or return 0;
    return !has_archive_status() && !read_page( $timeline, ( $high << 32 ) + ( $low + 1 ) * $bytes, $bytes );
}

sub is_switchover { return abs( time - ( ( stat Bounded::until_boot("$stanza.last-segment") )[9] // return 0 ) ) <= SWITCHOVER_S }

sub has_archive_status { return scalar grep { -e "pg_wal/archive_status/$wanted.$_" } qw(done ready) }

# The archive replaces a damaged segment. pg_waldump cannot check a record that goes on in the next segment, so the server
# must also have finished a file whose last page is in use. After a power loss, the file's status may be missing.
sub has_whole_segment {
    my $bytes = -s "pg_wal/$wanted" or return 0;
    my ( $timeline, $high, $low ) = map { hex } $wanted =~ /^(\w{8})(\w{8})(\w{8})$/ or return 0;
    my $end = ( $high << 32 ) + ( $low + 1 ) * $bytes;
    return 0 if !has_archive_status() && read_page( $timeline, $end - PAGE_BYTES, $bytes ) && !read_page( $timeline, $end, $bytes );
    my ($status) = Bounded::run( PATIENT_S, '/dev/null', sub { 0 }, "$programs/pg_waldump", '--quiet', "pg_wal/$wanted" );
    return ( $status // 1 ) == 0;
}

# Returns the page of pg_wal that begins at an LSN, or nothing. A recycled page has another address (xlog_internal.h).
sub read_page {
    my ( $timeline, $lsn, $segment_bytes ) = @_;
    my $path = sprintf 'pg_wal/%08X%08X%08X', $timeline, $lsn >> 32, ( $lsn & 0xFFFFFFFF ) / $segment_bytes;
    open my $file, '<:raw', $path or return $!{ENOENT} ? () : die "$path: $!\n";
    sysseek $file, $lsn % $segment_bytes, 0;
    my $length = sysread( $file, my $page, PAGE_BYTES ) // die "$path: $!\n";
    return $length == PAGE_BYTES && unpack( 'x8 Q', $page ) == $lsn ? $page : ();
}

# --- Timelines

sub get_history {
    my ($timeline) = @_;
    return copy_history() || fetch($wanted) == FOUND if !$programs;
    my $previous = read_last_answer();
    drop_dead_ends() if !$previous && find_highest_history() >= $timeline;    # the server is starting
    if ( !-e "pg_wal/$wanted" ) {
        fetch_histories($timeline);

        # A placeholder would stop a server that is starting, and hide the timeline that a server is about to follow.
        my $can_reserve = $previous && find_highest_history() < $timeline && $timeline <= read_taken();
        $can_reserve &&= $previous eq 'segment' || !is_reachable( $timeline - 1 );
        write_durably( locate_history($_), PLACEHOLDER ) for $can_reserve ? reverse $timeline .. read_taken() : ();
    }
    copy_history() or return 0;
    record_answer('history') if $previous;
    return 1;
}

# A history never changes, and a server asks the archive for it even if it has it: at each start and promotion.
sub copy_history {
    -f "pg_wal/$wanted" and open my $file, '>', $target or return 0;
    return print( {$file} read_file("pg_wal/$wanted") ) && close $file;
}

# Puts the archive's histories into pg_wal, from this timeline up to the highest timeline that the copy should follow.
sub fetch_histories {
    my ($first) = @_;
    my %histories = ( $first => fetch_text($wanted) || return );
    my $last      = $first;
    if ( $first > find_highest_history() && $first > read_control()->{timeline} ) {
        while ( my $history = fetch_text( name_history( $last + 1 ) ) ) { $histories{ ++$last } = $history }
        record_taken($last);
        my @candidates = grep { can_follow( $histories{$_} ) } reverse $first .. $last or return;
        my $choice     = fetch_text(CHOICE) // return;
        ($last) = grep { $choice !~ /^foreign $_$/m } @candidates or return;
    }
    write_durably( locate_history($_), $histories{$_} ) for reverse $first .. $last;
    return;
}

# Removes the later timelines that the copy cannot follow without a rewind. The copy has replayed none of their WAL.
sub drop_dead_ends {
    while ( ( my $timeline = find_highest_history() ) > find_own_timeline() ) {
        last if is_reachable($timeline) && keeps_wal( read_history($timeline) );
        record_taken($timeline);
        unlink list_segments($timeline), glob sprintf 'pg_wal/archive_status/%08X*', $timeline;
        unlink locate_history($timeline) or die locate_history($timeline) . ": $!\n";
    }
    return;
}

# The WAL receiver starts after a request for a segment, and does not ask its primary for a history that is in pg_wal.
sub drop_placeholders {
    my $timeline = read_taken() && find_highest_history();
    unlink locate_history( $timeline-- ) while $timeline && read_history($timeline) eq PLACEHOLDER;
    return;
}

# pg_control has a standby's timeline only some time after the standby has received its first WAL.
sub find_own_timeline {
    my $recorded = read_control()->{timeline};
    my ($received) = grep { list_segments($_) && is_reachable($_) } reverse $recorded + 1 .. find_highest_history();
    return $received // $recorded;
}

sub can_follow { return keeps_data( $_[0] ) && keeps_wal( $_[0] ) && has_own_forks( $_[0] ) }

# A history may descend from another timeline that has the number of the copy's own.
sub has_own_forks {
    my ($history) = @_;
    my $own       = read_history( find_own_timeline() );
    my @parents   = grep { find_fork( $history, $_ ) } $own =~ /^(\d+)\t/mg;
    return !grep { find_fork( $history, $_ ) != find_fork( $own, $_ ) } @parents;
}

sub is_reachable { return keeps_data( read_history( $_[0] ) ) }

# Whether a history has all WAL that the data files are known to need.
sub keeps_data { return find_fork( $_[0], read_control()->{timeline} ) >= read_control()->{position} }

# Whether a history has all WAL of the copy. A delayed replica's unreplayed WAL is only a copy of the archive's.
sub keeps_wal {
    return 1 if $settings{DELAYED};
    my ( $timeline, $bytes ) = ( find_own_timeline(), read_control()->{segment_bytes} );
    my $fork   = find_fork( $_[0], $timeline ) or return 0;
    my $page   = read_page( $timeline, $fork - $fork % PAGE_BYTES, $bytes ) or return 1;
    my $offset = $fork % PAGE_BYTES || ( $fork % $bytes ? PAGE_HEADER_BYTES : SEGMENT_HEADER_BYTES );

    # A record begins with its length and the LSN of the record before it (xlogrecord.h). In doubt, there is a record.
    my ( $length, $before ) = unpack 'L x4 Q', substr $page, $offset;
    return !$length || defined $before && ( !$before || $before >= $fork || $before % 8 );
}

# Returns the LSN at which a history leaves a timeline, or 0.
sub find_fork { return $_[0] =~ m{^$_[1]\t(\w+/\w+)}m ? parse_lsn("$1") : 0 }

sub parse_lsn { my ( $high, $low ) = map { hex } split m{/}, $_[0]; return $high << 32 | $low }

sub read_control {
    CORE::state $control;
    return $control if $control;
    local $ENV{LC_ALL} = 'C';
    open my $output, '-|', "$programs/pg_controldata", '.' or die "pg_controldata: $!\n";
    my %fields = map { /^(.*?): +(.*)/ } readline $output;
    die "pg_controldata has failed\n" if !close $output || !$fields{'Bytes per WAL segment'};
    my ($timeline) = sort { $b <=> $a } @fields{ "Latest checkpoint's TimeLineID", "Min recovery ending loc's timeline" };
    my ( $checkpoint, $least ) = map { parse_lsn($_) } @fields{ 'Latest checkpoint location', 'Minimum recovery ending location' };
    my $position = $least > $checkpoint ? $least : $checkpoint + 1;
    return $control = { timeline => $timeline, position => $position, segment_bytes => $fields{'Bytes per WAL segment'} };
}

sub name_history   { return sprintf '%08X.history', $_[0] }
sub locate_history { return 'pg_wal/' . name_history(@_) }
sub read_history   { return read_file( locate_history(@_) ) }
sub list_segments  { return my @paths = glob sprintf 'pg_wal/%08X%s', $_[0], '?' x 16 }

sub find_highest_history {
    opendir my $files, 'pg_wal' or die "pg_wal: $!\n";
    return ( sort { $b <=> $a } 0, map { /^([0-9A-F]{8})\.history$/ ? hex $1 : () } readdir $files )[0];
}

sub read_taken   { return read_file(TAKEN) =~ /^(\d{1,6})$/ ? 0 + $1 : 0 }
sub record_taken { return $_[0] > read_taken() && write_durably( TAKEN, "$_[0]\n" ) }

# The startup process asks for no segment before it has chosen its timeline. Its PID and its start time identify it.
sub name_startup     { return join '-', read_file("$startup/stat") =~ /^(\d+) .*\)(?: \S+){19} (\d+)/s }
sub record_answer    { return Bounded::keep( $last_answer, name_startup() . " $_[0]\n" ) }
sub read_last_answer { return { split ' ', read_file($last_answer) }->{ name_startup() } // '' }

# Only a file that does not exist counts as empty.
sub read_file {
    open my $file, '<', $_[0] or return $!{ENOENT} ? '' : die "$_[0]: $!\n";
    local $/;
    return readline($file) // die "$_[0]: $!\n";
}

sub write_durably {
    my ( $path, $text ) = @_;
    require IO::File;
    my $file = IO::File->new( "$path.new", 'w' );
    return $file && $file->print($text) && $file->flush && $file->sync && rename( "$path.new", $path ) || die "$path: $!\n";
}

# --- The archive

# Returns a small file's text: empty if the archive lacks the file, and undef if that is unknown.
sub fetch_text {
    my $result = fetch(@_);
    my $text   = $result == FOUND ? read_file($target) : $result == ABSENT ? '' : undef;
    unlink $target;
    return $text;
}

sub fetch {
    my ($name) = @_;
    my %absent = $patient ? () : recently_absent();
    return ABSENT if exists $absent{$name};
    my $is_known = 1;
    for my $environment (@repositories) {
        local %ENV = %{$environment};
        my $result = fetch_from_repository($name);
        return FOUND if $result == FOUND;
        $is_known &&= $result == ABSENT;
    }
    return UNKNOWN if !$is_known;
    remember_absent( $name, %absent );
    return ABSENT;
}

sub fetch_from_repository {
    my ($name) = @_;
    my ( $breaker, $pushed ) = map { Bounded::until_boot("$stanza.$_") } qw(fetch-failed push-failed);

    # What a push has found out counts as well: a primary that becomes a standby asks at once.
    return UNKNOWN if !$patient && Bounded::failed_just_now( $settings{BREAKER_S}, $breaker, $pushed );
    my $within  = $patient ? PATIENT_S : $settings{FETCH_TIMEOUT_S} / @repositories;
    my $said    = $patient ? ''        : "$breaker.said";
    my @command = ( 'pgbackrest', "--stanza=$stanza", 'archive-get', $name, $target );
    my ( $status, $why ) = Bounded::run( $within, $said, sub { 0 }, @command );
    if ( defined $status && $status == 0 ) {
        ( my $reused, $why ) = compare_history( $name, $within, "$breaker.said" );
        unlink $target if $reused // 1;
        if ( defined $reused ) {
            unlink $breaker, "$breaker.said";
            return $reused ? ABSENT : FOUND;
        }
    }

    # pgBackRest: 1 says that the archive hasn't the file.
    return ABSENT if defined $status && $status == 1;
    $why //= $said ? Bounded::said($said) : 'failed';
    Bounded::note( $stanza, "pgbackrest archive-get $name $why" );
    Bounded::keep( $breaker, Bounded::now() . "\n" ) unless $patient;
    return UNKNOWN;
}

# A standby must not replay a segment of another timeline that has the same number. See find_reused_timeline for the result.
sub compare_history {
    my ( $name, $within_s, $said ) = @_;
    my ($timeline) = $name =~ /^([0-9A-F]{8})[0-9A-F]{16}$/;
    return 0 if !$programs || !$timeline;
    return Bounded::find_reused_timeline( $stanza, 'pg_wal', hex $timeline, $within_s, $said, sub { 0 } );
}

sub recently_absent {
    open my $in, '<', $absent or return;
    my %found = map { /^(\S+) ([\d.]+)$/ ? ( $1, $2 ) : () } readline $in;
    my $valid_s = is_promoting() ? PROMOTION_S : ABSENT_S;
    $valid_s = IN_ADVANCE_S if is_switchover();    # the command has asked for the next timeline
    return map { $_ => $found{$_} } grep { Bounded::recent( $found{$_}, $valid_s ) } keys %found;
}

# The server removes the request before its last fetches.
sub is_promoting {
    my $mark = "$absent.promotion";
    Bounded::keep( $mark, Bounded::now() . "\n" ) if -e 'promote';
    return Bounded::failed_just_now( PROMOTION_S, $mark );
}

sub remember_absent {
    my ( $name, %absent ) = @_;
    return if $patient;
    my @names = sort { $absent{$b} <=> $absent{$a} } keys %absent;
    $#names = ABSENT_MOST - 2 if @names >= ABSENT_MOST;
    Bounded::keep( $absent, "$name " . Bounded::now() . "\n", map { "$_ $absent{$_}\n" } @names );
    return;
}
