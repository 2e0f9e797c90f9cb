#!/usr/bin/perl
# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Seals a server: its sessions end, and its other processes are suspended with their buffers. A suspended process answers no
# client and runs no job, whatever happens to the firewall. Its files are those of a crashed server, so a kill is always safe.
#
#   seal close MARK   Seals the server, and prints its process IDs.
#   seal offer MARK   Lets the Pacemaker that is about to start take the server over.
#   seal open MARK    Resumes the server. Only the resource agent does that, and for a primary with the consent of the pair's keeper.
#   seal drop MARK    Kills the server.
#
# MARK is the permit of the last monitor, renamed to sealed-INSTANCE. It exists until the seal is opened or dropped.
# "offer" and "open" fail, and drop the seal, if the server has ended or was resumed by another program.
use strict;
use warnings;
my ( $verb, $path, $mark );

# The agent's files read the instance's parameters when they are loaded.
BEGIN {
    return if $^C;    # perl -c
    ( $verb, $path ) = @ARGV;
    die "usage: seal close|offer|open|drop MARK\n" if @ARGV != 2 || $verb !~ /^(?:close|offer|open|drop)$/;
    exit( $verb eq 'drop' ? 0 : 1 ) if !( open( $mark, '+<', $path ) && flock( $mark, 2 ) && -e $path );
    /^(\w+)=(.*)$/ and $ENV{$1} = $2 for readline $mark;
    push @INC, $0 =~ s{/[^/]*$}{}r;
}
use Common;
require 'postmaster.pl';

my ( $SESSIONS_S, $FREE_MEMORY_S ) = ( 0.3, 600 );
my $SESSION = qr/^postgres: .*(?: \S+\(\d+\)| \[local\]|\bwalreceiver\b)/;
my $TABLE   = "table inet tuchanka-seal-$PORT";

sub is_still { return read_state( $_[0] ) =~ /^[TZX]?$/ }

# The caller's timeout ends this wait. A suspended process forks no more, so the last list is complete.
sub suspend_server {
    my %is_suspended;
    while ( my @pids = grep { !$is_suspended{$_} } list_server_processes() ) {
        kill 'STOP', @pids;
        pause(0.005) while grep { !is_still($_) } @pids;
        @is_suspended{@pids} = @pids;
    }
    return keys %is_suspended;
}

# PostgreSQL sends nothing but a warning to a terminated session whose commit was waiting (SyncRepWaitForLSN). Each session
# has its signal before any continues, so none reads such a commit. A session that is late ends when the server resumes.
sub end_sessions {
    my @sessions = grep { read_title($_) =~ $SESSION } @_;
    my $deadline = read_clock() + $SESSIONS_S;
    kill $_, @sessions for qw(TERM CONT);
    pause(0.01) while read_clock() < $deadline && grep { !is_still($_) } @sessions;
    return;
}

sub run_nft { return system( 'nft', "$TABLE; delete $TABLE; @_" ) == 0 }

# The kernel would still accept connections, and leave their clients waiting.
sub close_server {
    my $postmaster = find_postmaster();
    return 0 if !( $postmaster && is_serving() && is_in_state( $IN_PRODUCTION, $ARCHIVE_RECOVERY ) && syswrite $mark, "SEALED_POSTMASTER=$postmaster\n" );
    my @pids = suspend_server();
    Server::run_as_owner( sub { rename $SOCKET, "$SOCKET.sealed" } ) or return 0;
    end_sessions(@pids);
    push @pids, map { ( $_, list_children($_) ) } suspend_server();    # a suspended parent leaves its children as zombies
    run_nft("$TABLE { chain in { type filter hook input priority 0; tcp dport $PORT reject with tcp reset; }; }") or return 0;
    return print map { "$_\n" } @pids;
}

sub is_other_server { my $postmaster = find_postmaster(); return $postmaster && $postmaster != ( $ENV{SEALED_POSTMASTER} // 0 ) }
sub is_intact       { return !is_other_server() && read_state( find_postmaster() ) eq 'T' }

sub resume_server {
    return 0 if is_in_state($IN_PRODUCTION) && !Server::run_as_owner( sub { unlink $STANDBY_SIGNAL } );
    return 0 if !( Server::run_as_owner( sub { rename "$SOCKET.sealed", $SOCKET } ) && run_nft() );
    unlink $SEAL_OFFER, $path;
    return kill 'CONT', list_server_processes();
}

sub drop_server {
    kill 'KILL', grep { read_state($_) eq 'T' } list_server_processes() if !is_other_server();    # also an archive_command
    return 0 if !is_other_server() && !Postmaster::kill_all( 2, $FREE_MEMORY_S );
    Server::run_as_owner( sub { unlink "$SOCKET.sealed" } );
    return ( run_nft() || system("nft list $TABLE >/dev/null 2>&1") ) && unlink $SEAL_OFFER, $path;
}

exit( close_server() ? 0 : 1 ) if $verb eq 'close';
exit( drop_server()  ? 0 : 1 ) if $verb eq 'drop';
exit 0 if is_intact() && ( $verb eq 'offer' ? touch_file($SEAL_OFFER) : resume_server() );
drop_server();
exit 1;
