# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Keeps a physical replication slot for every other copy of the instance, on the primary and on each standby, so that the WAL
# which a copy needs outlasts its absence, a long base backup, and a switchover or failover in between.
#
# No standby connects through its slot: a slot that is missing or lost never keeps a standby from streaming, and holds back no
# VACUUM. The recurring monitor advances the slots instead, in the background:
#
# - on the primary, to what the copy or a base backup to its node has received;
# - on a standby that streams, to the primary's slot of the same name; the primary's own slot follows the standby's replay.
#
# A slot stays at the last checkpoint that both copies have, from which pg_rewind begins. That checkpoint is about max_wal_size
# behind at most; the slot allows a quarter of its bound more, but always leaves a quarter for the copy's absence.
# Two fifths of the bound, which raise no warning, retain WAL that tuchanka's archive may lack, for the next primary to push.
# The bound is max_slot_wal_keep_size: a slot that has passed it is made anew, and without a bound there are no slots.
package WalSlots;
use strict;
use warnings;
use Common;

my $EVERY_S = $ENV{TUCHANKA_SLOTS_S} // 5;
my $PREFIX  = 'copy_on_';

my $ADVANCE = <<'SQL';
SELECT pg_replication_slot_advance( slot_name, target )
FROM (
  SELECT slot_name, restart_lsn, least( needed::pg_lsn, greatest( shared_redo, here - least( most, here - '0/0' ) ), archived ) AS target
  FROM pg_replication_slots JOIN ( VALUES %s ) AS copies ( slot_name, needed ) USING ( slot_name ),
    LATERAL ( SELECT CASE WHEN needed::pg_lsn > checkpoint_lsn THEN redo_lsn END AS shared_redo FROM pg_control_checkpoint() ) AS last,
    ( SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END AS here ) AS now,
    pg_size_bytes( current_setting( 'max_slot_wal_keep_size' ) ) AS bound,
    LATERAL ( SELECT least( pg_size_bytes( current_setting( 'max_wal_size' ) ) + bound / 4, bound / 4 * 3 ) AS most ) AS held,
    LATERAL ( SELECT max( greatest( lacking, here - least( bound / 5 * 2, here - '0/0' ) ) ) AS archived
      FROM ( SELECT ( %s )::pg_lsn AS lacking ) AS oldest
      WHERE lacking IS NOT NULL AND current_setting( 'archive_command' ) ~ '/pgbackrest-push ' ) AS archive
  WHERE needed IS NOT NULL AND NOT active
) AS slots WHERE target > restart_lsn
SQL

sub name_slot { return substr $PREFIX . $_[0] =~ s/\W/_/gr, 0, 63 }

# Arguments: the agent's lock, and the address of each other node. It returns at once; a child takes over the monitor's session.
sub maintain_in_background {
    my ( $lock, %addresses ) = @_;
    return if abs( measure_age($SLOTS_STAMP) ) < $EVERY_S;
    open my $file, '>', $SLOTS_STAMP or return;
    utime undef, undef, $SLOTS_STAMP;
    return Server::forget_session() if fork // 1;
    close $_ for $lock // ();
    detach();
    maintain_slots(%addresses) if flock $file, $LOCK_EX | $LOCK_NB;    # the previous run may still wait for the primary
    Server::close_session();
    exit $OK;
}

sub maintain_slots {
    my (%addresses) = @_;
    my $ours   = "slot_type = 'physical' AND starts_with( slot_name, '$PREFIX' )";
    my $names  = join ', ', map { "'" . name_slot($_) . "'" } sort keys %addresses;
    my $wanted = "SELECT unnest( ARRAY[$names]::name[] ) WHERE current_setting( 'max_slot_wal_keep_size' ) <> '-1'";
    Server::fetch_rows( <<"SQL" ) or return;
SELECT count( pg_drop_replication_slot( slot_name ) ) FROM pg_replication_slots
WHERE $ours AND NOT active AND ( slot_name NOT IN ( $wanted ) OR restart_lsn IS NULL OR wal_status = 'lost' )
SQL
    my $missing = "$wanted EXCEPT SELECT slot_name FROM pg_replication_slots";
    Server::fetch_rows("SELECT pg_create_physical_replication_slot( name, true ) FROM ( $missing ) AS missing ( name )");
    my @needed = -e $STANDBY_SIGNAL ? list_standby_targets( keys %addresses ) : list_primary_targets(%addresses);
    Server::fetch_rows( sprintf $ADVANCE, join( ', ', @needed ), locate_unarchived( keys %addresses ) ) if @needed;
    follow_checkpoints( keys %addresses ) if @needed && -e $STANDBY_SIGNAL;
    return;
}

# Returns SQL for the LSN from which the archive may lack WAL. A standby learns that only from the primary's slots, and a new
# primary from the archive-keeper of either repository.
sub locate_unarchived {
    my (@nodes) = @_;
    return @nodes > 1 ? 'NULL' : q{SELECT '0/0' WHERE current_setting( 'server_version_num' )::int >= 150000} if -e $STANDBY_SIGNAL;
    return q{'0/0'} if !is_among( find_newest_timeline() . "\n", map { read_file("$SOCKETS/$_$INSTANCE.archive-timeline") } '', 'second.' );
    opendir my $statuses, "$WAL/archive_status" or return 'NULL';
    my ($oldest) = sort map { /^([0-9A-F]{24})\.ready$/ } readdir $statuses;
    return $oldest ? "'" . format_lsn( Server::locate_segment("$WAL/$oldest") ) . "'" : 'NULL';
}

# A standby's restartpoint may lag by minutes. After a failover, pg_rewind would copy that WAL for nothing, so the primary's slot
# moves on to the checkpoint that both copies have. And like the primary, the standby hastens the checkpoint of a new timeline.
sub follow_checkpoints {
    my $slot = name_slot( $_[0] );
    my ($row) = Server::fetch_rows( <<"SQL" ) or return;
SELECT current_setting( 'primary_conninfo' ), timeline_id < received_tli, current_setting( 'server_version_num' )::int >= 150000
  AND flushed_lsn - restart_lsn > pg_size_bytes( current_setting( 'wal_keep_size' ) )
FROM pg_control_checkpoint(), pg_stat_wal_receiver LEFT JOIN pg_replication_slots AS slot ON slot.slot_name = '$slot'
SQL
    my ( $conninfo, $has_new_timeline, $retains_wal ) = @{$row};
    my ($shared) = @_ == 1 && $retains_wal eq 't' ? read_primarys_slots( $conninfo, $NODE ) : ();
    Server::fetch_rows( <<"SQL" ) if $shared;
SELECT pg_replication_slot_advance( slot_name, '$shared' ) FROM pg_replication_slots
WHERE slot_name = '$slot' AND restart_lsn < least( '$shared', pg_last_wal_replay_lsn() )
SQL
    Server::fetch_rows( 'CHECKPOINT', 3600 ) if $has_new_timeline eq 't';
    return;
}

# Returns the LSN of the primary's slot for each node, which is empty if there is no such slot.
sub read_primarys_slots {
    my ( $conninfo, @nodes ) = @_;
    my @commands = map { 'READ_REPLICATION_SLOT ' . name_slot($_) } @nodes;
    my $answer   = Server::query_other_node( "$conninfo connect_timeout=2 application_name=resource-agent", 4, @commands );
    return $answer =~ m{^\w*\|([0-9A-F/]*)\|\d*$}mg;
}

# Returns rows of a slot's name and the position from which its copy needs WAL; NULL for a copy that is away.
sub list_primary_targets {
    my (%addresses) = @_;
    return map {
        sprintf q{( '%s'::name, ( SELECT min( coalesce( flush_lsn, write_lsn ) ) FROM pg_stat_replication
          WHERE application_name = '%s' OR application_name = 'pg_basebackup' AND client_addr = '%s' ) )},
            name_slot($_), $_, $addresses{$_}
    } keys %addresses;
}

# The only other copy is the primary. Of several, the primary is the one for which it has no slot itself; its answer needs
# PostgreSQL 15 (READ_REPLICATION_SLOT), and without an answer no slot moves.
sub list_standby_targets {
    my (@nodes) = @_;
    my ($row) = Server::fetch_rows(q{SELECT current_setting( 'primary_conninfo' ) FROM pg_stat_wal_receiver WHERE status = 'streaming'}) or return;
    my @positions = ('');
    if ( @nodes > 1 ) {
        @positions = read_primarys_slots( $row->[0], @nodes );
        return if @positions != @nodes || 1 != grep { $_ eq '' } @positions;
    }
    return map { sprintf "( '%s'::name, %s )", name_slot($_), shift(@positions) =~ s/^(.+)$/'$1'::pg_lsn/r || 'pg_last_wal_replay_lsn()' } @nodes;
}

1;
