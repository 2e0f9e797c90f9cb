#!/usr/bin/perl
# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# archive_command: gives one file of the log to the archive, however slow that is.
#
#   pgbackrest-push STANZA PATH      in the data directory, as PostgreSQL runs it
#   pgbackrest-push STANZA --permit DATA      prints why that data may not be archived, for the other writers
#
# A push delays only the next push. It ends at once when the server is stopping, or its postmaster is gone:
# PostgreSQL waits for its archiver before it stops, and before it starts again. What waits then is pushed by the next
# primary, which has received it, or by this node when it is primary again. pgBackRest itself gives up a store that says
# nothing.
#
# The oldest file is dropped if the disk would otherwise fill: it counts as archived, and is in no archive. That is when
# less than a tenth of the disk is free, and more than that rest waits. The tenth lasts until a checkpoint frees the space.
# With LIMIT, more than that amount may wait only as long as the store takes files, and as much is free on the disk.
#
# With ASYNC, pgBackRest pushes all waiting files in parallel (see pgbackrest-spool.pl). A file is still acknowledged
# only when it is in the archive. After a failure the pushes are synchronous for a while: pgBackRest gives up an
# asynchronous push at its archive-timeout, however steadily a slow link carries it.
#
# With SECOND, the environment of a second repository, a file is pushed to both repositories at once, and counts as archived
# when either has it. The other gets LAG_S more. After a failure it is left out until its keeper has reached it again, and
# that keeper copies what it has missed.
#
# With CHOSEN_ONLY, a copy that a cluster manages needs the cluster's permit for its timeline. So a promotion by hand reaches
# neither the archive nor the standbys and recoveries that read the archive. An unfinished recovery never has a permit.
#
# pgBackRest overwrites a history, and accepts any segment whose name is new. So nothing is pushed to a repository that has
# another timeline under a number of this copy's lineage.
#
# Exit status: 0 archived (or dropped), 1 to be tried again, 200 the server is stopping. PostgreSQL ends its archiver at
# once for a status above 125 ("archive_command").
#
# Settings, NAME=value in /etc/tuchanka/archive.conf: PUSH_TIMEOUT_S (for a push while too much waits), BREAKER_S,
# LIMIT (bytes, or a share of the disk like 25%), WHEN_STUCK (drop or wait), ASYNC (the number of processes), CHOSEN_ONLY,
# and MARKER and HOST as for pgbackrest-probe.
use strict;
use warnings;

sub load { return require( __FILE__ =~ s{[^/]*$}{}r . "pgbackrest-$_[0].pl" ) }
load('bounded');

use constant { STOPPING => 200, SEGMENT_BYTES => 16 * 1024 * 1024, MOST_S => 3600, COUNT_S => 1, SYNC_BREAKERS => 3 };
use constant { PERMIT_LOOKS => 60, PERMIT_LOOK_S => 0.05 };
use constant { RESERVE_PERCENT => 10, LEAST_LIMIT_BYTES => 16 * SEGMENT_BYTES };    # a smaller backlog fills no disk
use constant DUPLICATE_ERROR => 45;    # pgBackRest's status if the archive has that name with other contents

# Arguments: the marker, its complaint, and the push. The file system may also be unmounted during the push.
use constant IN_DIRECTORY => <<'SCRIPT';
marker=$1 complaint=$2
shift 2
check() { test -e "$marker" || { echo "ERROR: $complaint"; exit 1; }; }
check && "$@" && check
SCRIPT

my ( $stanza, $path, $data ) = @ARGV;
if ( @ARGV != ( ( $path // '' ) eq '--permit' ? 3 : 2 ) ) {
    print STDERR "usage: pgbackrest-push STANZA PATH\n";
    exit 1;
}
my ($file)   = $path =~ m{([^/]+)$};
my %settings = ( PUSH_TIMEOUT_S => 60, BREAKER_S => 10, LAG_S => 20, WHEN_STUCK => 'drop', Bounded::settings() );
my ( $breaker, $spool, $async_failed, $is_overtaken );
locate_marks();

# Before a rewind, Patroni runs archive_command itself, in another directory. No permit can come for that stopped server.
my ($stopped_data) = $path =~ m{^(/.+)/pg_wal/[^/]+$};
if ( defined $data ) {
    chdir $data or die "$data: $!\n";
    print wait_for_permit();
    exit 0;
}

load('spool') if $settings{ASYNC} || $settings{SECOND} || -d $spool;

if ( stopping() ) {
    discard_spool();
    exit STOPPING;
}
# Histories of timelines are never dropped: without one of them a recovery would end on an old timeline.
my $limit = $settings{WHEN_STUCK} eq 'drop' && $file =~ /^[0-9A-F]{24}$/ ? limit_bytes() : 0;
if ( $limit && ( my $waiting = waiting_bytes() ) > $limit && ( !list_working() || free_bytes() < $limit ) ) {
    map_repositories( \&interrupt_async );    # PostgreSQL is about to reuse the file
    Bounded::note( $stanza, "dropped $file: $waiting bytes of log wait for the archive, the limit is $limit [event: discarded]" );
    exit 0;
}
if ( my $why = wait_for_permit() ) {
    exit STOPPING if stopping();
    Bounded::note( $stanza, "$file is not archived: $why" );
    exit 1;
}
exit( $settings{SECOND} ? push_to_both() : push_file() );

sub locate_marks {
    return ( $breaker, $spool, $async_failed ) = map { Bounded::until_boot("$stanza.$_") } qw(push-failed spool async-failed);
}

# Calls a function with the environment and the marks of each repository.
sub map_repositories {
    my ($act) = @_;
    my @results = map { local %ENV = %{$_}; locate_marks(); $act->() } Bounded::list_repositories( $settings{SECOND} );
    locate_marks();
    return @results;
}

sub list_working { return map_repositories( sub { -e $breaker ? () : $breaker } ) }

sub push_to_both {
    my @working = list_working();
    local $SIG{USR1} = sub { $is_overtaken = 1 };
    my %running = map { $_ => 1 } map_repositories( sub { @working && -e $breaker ? () : start_push() } );
    my $deadline;
    while (%running) {
        Bounded::pause( Bounded::LOOK_S() );
        for my $child ( keys %running ) {
            next if !waitpid $child, Bounded::WNOHANG();
            delete $running{$child};
            next if $?;

            # A slow repository must not fill the disk, either.
            $deadline //= Bounded::now() + ( waiting_bytes() > limit_bytes() / 2 ? 1 : $settings{LAG_S} );
        }
        kill 'USR1', keys %running if $deadline && Bounded::now() > $deadline;
    }
    return stopping() ? STOPPING : $deadline ? 0 : 1;
}

sub start_push {
    my $child = fork // return;
    return $child if $child;
    @settings{qw(MARKER HOST)} = @{ { Bounded::settings() } }{qw(MARKER HOST)};
    exit push_file();
}

# Returns why there is no permit, or an empty string. The cluster gives the permit just after its promotion.
sub wait_for_permit {
    return 'its recovery has not been verified' if grep { -e "$_.rewinding" } $data // (), readlink '/proc/self/cwd';
    for ( 1 .. PERMIT_LOOKS ) {
        return '' if !$settings{CHOSEN_ONLY} || has_permit( $stopped_data // '.' );
        last      if $stopped_data || stopping();
        Bounded::pause(PERMIT_LOOK_S);
    }
    return 'the cluster has not promoted this copy';
}

# Data that no cluster has managed yet, as after initdb or pg_upgrade, has neither file.
sub has_permit {
    my ($directory) = @_;
    return 0 if -e "$directory/tuchanka.standby";
    open my $permit, '<', "$directory/tuchanka.archive-permit" or return $!{ENOENT};
    my ($timeline) = ( readline($permit) // '' ) =~ /^(\d+)$/ or return 0;
    my $newest = find_newest_timeline($directory) // return 0;
    return $newest <= $timeline;
}

sub find_newest_timeline {
    opendir my $files, "$_[0]/pg_wal" or return;
    my $newest = '0';
    /^([0-9A-F]{8})[0-9A-F]{16}$/ && $1 gt $newest and $newest = $1 for readdir $files;
    return hex $newest;
}

# Returns why the file must not be pushed now, or an empty string. An asynchronous push also takes the newer files.
sub compare_histories {
    my ($ends)     = @_;
    my $directory  = $stopped_data // '.';
    my ($timeline) = map { hex } $file =~ /^([0-9A-F]{8})/;
    unlink Bounded::locate_agreement( $stanza, $timeline ) if $file =~ /\.history$/;
    for my $number ( $timeline // (), find_newest_timeline($directory) // () ) {
        my ( $reused, $why ) = Bounded::find_reused_timeline( $stanza, "$directory/pg_wal", $number, MOST_S, "$breaker.said", $ends );
        return "was not begun, because the request for a history $why" if !defined $reused;
        next                                                           if !$reused;
        my $conflict = "the archive has another primary's timeline $reused; run 'tuchanka archive begin $stanza'";
        Bounded::keep( "$breaker.said", "ERROR: $conflict\n" );
        return "is refused, because $conflict";
    }
    return '';
}

# Two timelines of one number may fork at the same LSN, and then only their first segments tell them apart. So no later
# segment may overtake the first.
sub is_fork_waiting {
    my $timeline = find_newest_timeline('.') or return 0;
    my @forks    = Bounded::list_forks( Bounded::read_text( sprintf 'pg_wal/%08X.history', $timeline ) // '' ) or return 0;
    my ( $high, $low ) = map { hex } $forks[-1] =~ m{(\w+)/(\w+)};
    for my $segment_bytes ( map { 1 << $_ } 20 .. 30 ) {
        my $name = sprintf '%08X%08X%08X', $timeline, $high, $low / $segment_bytes;
        return -e "pg_wal/archive_status/$name.ready" if ( -s "pg_wal/$name" || 0 ) == $segment_bytes;
    }
    return 0;
}

sub discard_spool { return -d $spool && Spool::discard($spool) }

# The next push waits for the breaker: a repository host may still be writing the same temporary file.
sub interrupt_async {
    Bounded::keep( $breaker, Bounded::now() . "\n" ) if discard_spool();
    return;
}

# The first line of postmaster.pid is the server's process, and the eighth its state (miscinit.h,
# LOCK_FILE_LINE_PM_STATUS).
sub stopping {
    open my $in, '<', 'postmaster.pid' or return 0;
    my @lines = readline $in;
    my ($postmaster) = ( $lines[0] // '' ) =~ /^(\d+)$/;
    return 1 if $postmaster && !kill( 0, $postmaster ) && !$!{EPERM};
    return ( $lines[7] // '' ) =~ /^stopping/;
}

sub waiting_bytes {
    opendir my $folder, 'pg_wal/archive_status' or return 0;
    my $count = grep { /^[0-9A-F]{24}\.ready$/ } readdir $folder;
    return $count * ( $file =~ /^[0-9A-F]{24}$/ && -s $path || SEGMENT_BYTES );
}

# Returns how much WAL may wait, or 0 if the size of the disk is unknown.
sub limit_bytes {
    my $limit = $settings{LIMIT};
    return $limit if $limit && $limit !~ s/%$//;
    my $size = disk_bytes('%b') or return 0;
    return int( $size * $limit / 100 ) if $limit;
    my ( $room, $reserve ) = ( waiting_bytes() + free_bytes(), $size * RESERVE_PERCENT / 100 );
    my $most = $room > 2 * $reserve ? $room - $reserve : $room / 2;
    return $most > LEAST_LIMIT_BYTES ? int $most : LEAST_LIMIT_BYTES;
}

sub free_bytes { return disk_bytes('%a') }

sub disk_bytes {
    my ($blocks) = @_;
    open my $stat, '-|', 'stat', '-f', '-c', "$blocks %S", ( $stopped_data // '.' ) . '/pg_wal' or return 0;
    my ( $count, $size ) = split ' ', readline($stat) // '0 0';
    return $count * $size;
}

sub push_file {
    my $async = $settings{ASYNC} && !Bounded::failed_just_now( SYNC_BREAKERS * $settings{BREAKER_S}, $async_failed );
    $async &&= !is_fork_waiting();
    interrupt_async() if -d $spool && !( $async && Spool::is_current($spool) );

    # A store that is away is asked again only after a while: every push would cost its whole deadline.
    return 1 if Bounded::failed_just_now( $settings{BREAKER_S}, $breaker );
    my @options = $async && Spool::prepare( $spool, \&stopping ) ? ( '--archive-async', Spool::option($spool) ) : ();
    my @command = ( 'pgbackrest', "--stanza=$stanza", @options, 'archive-push', $path );
    if ( $settings{MARKER} && !$settings{HOST} ) {
        unshift @command, 'sh', '-c', IN_DIRECTORY, 'push', $settings{MARKER}, Bounded::describe_missing( $settings{MARKER} );
    }
    my ( $counts, $stopped ) = ( Bounded::now() + $settings{PUSH_TIMEOUT_S}, 0 );
    my $ends = sub {
        return 'the server is stopping' if $stopped = stopping();
        return 'was much slower than the push to the other repository' if $is_overtaken;
        return '' if !$limit || Bounded::now() < $counts;
        $counts = Bounded::now() + COUNT_S;
        return waiting_bytes() > ( limit_bytes() || $limit ) && "had not ended after $settings{PUSH_TIMEOUT_S} s, and too much waits";
    };
    my $obstacle = compare_histories($ends);
    my ( $status, $why ) = $obstacle ? ( undef, $obstacle ) : Bounded::run( MOST_S, "$breaker.said", $ends, @command );

    # Each promotion in one segment leaves a partial file of the same name. No recovery reads such a file.
    if ( defined $status && ( $status == 0 || $status == DUPLICATE_ERROR && $file =~ /\.partial$/ ) ) {
        unlink $breaker, "$breaker.said";
        return 0;
    }
    discard_spool();
    return STOPPING if $stopped || stopping();
    Bounded::keep( $async_failed, Bounded::now() . "\n" ) if @options;
    $why //= Bounded::said("$breaker.said");
    Bounded::note( $stanza, "pgbackrest archive-push $file $why" );
    Bounded::keep( $breaker, Bounded::now() . "\n" );
    return 1;
}
