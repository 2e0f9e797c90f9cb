# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Finds damage in the WAL that a standby has received but not replayed. A promotion would take the first invalid record for
# the end of the WAL, and lose the commits after it, which the standby has confirmed.
#
# The agent waits for the replay, as the promotion would, and reads the WAL only if the replay has stopped. The last record may
# be unfinished. The server has the last word on damage, because it may get an intact segment from the archive.
package ReceivedWal;
use strict;
use warnings;
use Common;
require 'server.pl';

my $POSITIONS = <<'SQL';
SELECT pg_last_wal_receive_lsn() - '0/0', pg_last_wal_replay_lsn() - '0/0'
WHERE current_setting( 'synchronous_standby_names' ) <> ''
SQL
my $WAIT = <<'SQL';
SELECT wait_event, extract( epoch FROM current_setting( 'wal_retrieve_retry_interval' )::interval )
FROM pg_stat_activity WHERE backend_type = 'startup'
SQL

# Returns the LSN at which the replay is stuck, and the LSN up to which WAL was received. Returns nothing if all WAL is
# replayed, if commits wait for no standby, or if the server does not answer: a standby may reject logins until it is promoted.
sub find_damage {
    my ( $received, $replayed ) = map { @{$_} } Server::fetch_rows($POSITIONS) or return;
    my ( $polls, $has_read, %starved_since );
    while ( $received && $replayed < $received ) {
        pause( ++$polls < 50 ? 0.003 : 0.02 );
        my ($row) = Server::fetch_rows($POSITIONS) or return;
        ( my $before, $replayed ) = ( $replayed, $row->[1] );
        next   if $replayed != $before;
        return if !$has_read++ && is_intact( $replayed, $received );
        my ( $event, $retry_s ) = map { @{$_} } Server::fetch_rows($WAIT) or return;
        return if $event eq 'RecoveryApplyDelay';    # only the promotion ends that delay
        Server::fetch_rows('SELECT pg_wal_replay_resume()') if $event eq 'RecoveryPause';
        next if !is_among( $event, qw(RecoveryRetrieveRetryInterval RecoveryWalStream) );
        return if is_intact( $replayed, $received );
        return ( $replayed, $received ) if read_clock() > ( $starved_since{$replayed} //= read_clock() ) + 2 * $retry_s + 5;
    }
    return;
}

sub is_intact {
    my ( $from, $to ) = map { format_lsn($_) } @_;
    return Server::read_wal( 10, find_newest_timeline(), $from, "--end=$to", '--quiet' )->{verdict} eq 'end';
}

1;
