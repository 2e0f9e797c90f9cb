#!/usr/bin/perl
# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# restore_command: gets one file of the log from the archive, within a deadline.
#
#   pgbackrest-fetch STANZA NAME TARGET
#
# A standby asks for log and for timelines whenever its primary is away, several times a second, and once more while it is
# promoted: an archive that hangs must cost a failover nothing. So a failure is remembered for BREAKER_S seconds, and for
# a second what the archive hasn't.
#
# With ARCHIVE_FETCH=patient in the environment (pg_rewind, a restore) nothing is remembered, and the deadline is long.
#
# Exit status: 0 it is there, 1 it isn't. Never another one: PostgreSQL ends its recovery for one above 125.
#
# Settings, NAME=value in /etc/tuchanka/archive.conf: FETCH_TIMEOUT_S, BREAKER_S.
use strict;
use warnings;

eval { require( __FILE__ =~ s{[^/]*$}{}r . 'pgbackrest-bounded.pl' ) } or exit 1;

use constant { ABSENT_S => 1, ABSENT_MOST => 16, PATIENT_S => 120 };

my ( $stanza, $name, $target ) = @ARGV;
if ( @ARGV != 3 ) {
    print STDERR "usage: pgbackrest-fetch STANZA NAME TARGET\n";
    exit 1;
}
my %settings = ( FETCH_TIMEOUT_S => 5, BREAKER_S => 10, Bounded::settings() );
my $patient  = ( $ENV{ARCHIVE_FETCH} // '' ) eq 'patient';
my ( $breaker, $absent, $pushed ) = map { Bounded::until_boot("$stanza.$_") } qw(fetch-failed fetch-absent push-failed);

exit 0 if have_history();
my %absent = $patient ? () : recently_absent();
# What a push has found out counts as well: a primary that becomes a standby asks at once.
exit 1 if !$patient && ( exists $absent{$name} || Bounded::failed_just_now( $settings{BREAKER_S}, $breaker, $pushed ) );
exit fetch();

# A history never changes, and a server asks the archive for it even if it has it: at each start and promotion.
sub have_history {
    return 0 unless $name =~ /^[0-9A-F]{8}\.history$/ && -f "pg_wal/$name";
    require File::Copy;
    return File::Copy::copy( "pg_wal/$name", $target );
}

sub recently_absent {
    open my $in, '<', $absent or return;
    my %found = map { /^(\S+) ([\d.]+)$/ ? ( $1, $2 ) : () } readline $in;
    return map { $_ => $found{$_} } grep { Bounded::recent( $found{$_}, ABSENT_S ) } keys %found;
}

sub fetch {
    my $within  = $patient ? PATIENT_S : $settings{FETCH_TIMEOUT_S};
    my $said    = $patient ? ''        : "$breaker.said";
    my @command = ( 'pgbackrest', "--stanza=$stanza", 'archive-get', $name, $target );
    my ( $status, $why ) = Bounded::run( $within, $said, sub { 0 }, @command );
    if ( defined $status && $status == 0 ) {
        unlink $breaker, "$breaker.said";
        return 0;
    }

    # pgBackRest: 1 says that the archive hasn't the file.
    if ( defined $status && $status == 1 ) {
        remember_absent();
        return 1;
    }
    $why //= $said ? Bounded::said($said) : 'failed';
    Bounded::note( $stanza, "pgbackrest archive-get $name $why" );
    Bounded::keep( $breaker, Bounded::now() . "\n" ) unless $patient;
    return 1;
}

sub remember_absent {
    return if $patient;
    my @names = sort { $absent{$b} <=> $absent{$a} } keys %absent;
    $#names = ABSENT_MOST - 2 if @names >= ABSENT_MOST;
    Bounded::keep( $absent, "$name " . Bounded::now() . "\n", map { "$_ $absent{$_}\n" } @names );
    return;
}
