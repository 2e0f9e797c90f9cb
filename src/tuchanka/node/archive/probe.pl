#!/usr/bin/perl
# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Says in one line why this node can't use the archive's directory or repository host. Run it as postgres.
#
#   pgbackrest-probe STANZA
#
# pgBackRest takes a missing directory for an empty archive, and would begin a new archive below a mount point. The
# marker file tells the two cases apart: 'tuchanka apply' makes it once, in the right file system.
#
# Exit status: 0 the archive can be used, 1 it can't.
#
# Settings, NAME=value in /etc/tuchanka/archive.conf: MARKER (a path), and HOST if the marker is on a repository host.
use strict;
use warnings;

require( __FILE__ =~ s{[^/]*$}{}r . 'pgbackrest-bounded.pl' );

use constant { ANSWER_S => 5, CONNECT_S => 2 };

my ($stanza) = @ARGV;
if ( @ARGV != 1 ) {
    print STDERR "usage: pgbackrest-probe STANZA\n";
    exit 1;
}
my %settings = Bounded::settings();
my $marker   = $settings{MARKER} or exit 0;
my ( $directory, $name ) = $marker =~ m{(.*)/(.*)};
my $said    = Bounded::until_boot("$stanza.probe-$$");
my $problem = $settings{HOST} ? probe_host( $settings{HOST} ) : probe_directory();
unlink $said;
exit 0 if !$problem;
print STDERR "$problem\n";
exit 1;

sub probe_directory {
    my @command = ( 'sh', '-c', 'test -e "$1" || exit 1; test -w "$2" || exit 2', 'probe', $marker, $directory );
    my ( $status, $why ) = Bounded::run( ANSWER_S, '', sub { 0 }, @command );
    return "a look at $directory $why; check its file server" if !defined $status;
    return Bounded::describe_missing($marker)                 if $status == 1;
    return $status ? "postgres can't write to $directory; check its owner, its mode and the mount options" : '';
}

sub probe_host {
    my ($host) = @_;
    my @options = ( "--repo1-path=$directory", '--io-timeout=' . CONNECT_S, "--filter=^$name\$" );
    my @command = ( 'pgbackrest', "--stanza=$stanza", @options, 'repo-ls' );
    my ( $status, $why ) = Bounded::run( ANSWER_S, $said, sub { 0 }, @command );
    my $request = "the request to the repository host $host";
    return "$request $why; check that the host is up, and runs archive-repository.service" if !defined $status;
    return "$request " . Bounded::said($said)                                              if $status;
    open my $in, '<', $said or return "can't read $said: $!";
    return ( grep { $_ eq "$name\n" } readline $in ) ? '' : "on $host, " . Bounded::describe_missing($marker);
}
