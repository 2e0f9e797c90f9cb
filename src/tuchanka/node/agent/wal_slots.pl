# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Keeps a physical replication slot for every other copy of the instance, on the primary and on each standby, so that the WAL
# which a copy needs outlasts its absence, a long base backup, and a switchover or failover in between.
#
# No standby connects through its slot: a slot that is missing or lost never keeps a standby from streaming, and holds back no
# VACUUM. The recurring monitor advances the slots instead, beside Pacemaker:
#
# - on the primary, to what the copy or a base backup to its node has received;
# - on a standby that streams, to the primary's slot of the same name; the primary's own slot follows the standby's replay.
#
# A slot stays at the last checkpoint, from which pg_rewind begins, unless that holds more than a quarter of its bound. The
# bound is max_slot_wal_keep_size: a slot that has passed it is made anew, and without a bound there are no slots.
#
# What is called here without a definition is in server.pl.
package WalSlots;
use strict;
use warnings;

my $EVERY_S = $ENV{TUCHANKA_SLOTS_S} // 5;
my $PREFIX  = 'copy_on_';

my $ADVANCE = <<'SQL';
SELECT pg_replication_slot_advance( slot_name, target )
FROM (
  SELECT slot_name, restart_lsn, least( needed::pg_lsn, greatest( redo_lsn, here - least( quarter, here - '0/0' ) ) ) AS target
  FROM pg_replication_slots JOIN ( VALUES %s ) AS copies ( slot_name, needed ) USING ( slot_name ), pg_control_checkpoint(),
    ( SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END AS here ) AS now,
    ( SELECT pg_size_bytes( current_setting( 'max_slot_wal_keep_size' ) ) / 4 AS quarter ) AS bound
  WHERE needed IS NOT NULL AND NOT active
) AS slots WHERE target > restart_lsn
SQL

sub slot_name { return substr $PREFIX . $_[0] =~ s/\W/_/gr, 0, 63 }

# Arguments: the stamp of the last run, and NODE:ADDRESS of the other copies. It returns at once.
sub keep_aside {
    my ( $stamp, $lock, @copies ) = @_;
    return if -e $stamp && abs( time - ( stat _ )[9] ) < $EVERY_S;
    open my $file, '>', $stamp or return;
    utime undef, undef, $stamp;
    return if fork // 1;
    close $_ for $lock // ();
    open STDIN,  '<', '/dev/null';
    open STDOUT, '>', '/dev/null';
    open STDERR, '>', '/dev/null';
    setpgrp;
    keep( map { split /:/ } @copies ) if flock $file, 2 | 4;    # LOCK_EX, LOCK_NB: the last run may wait for the primary
    exec 'true';                                                # past the agent's END
}

sub keep {
    my (%addresses) = @_;
    my %server = main::tuchanka_server();
    my $ask    = sub { main::tuchanka_ask( \%server, $_[0] ) };
    my $ours   = "slot_type = 'physical' AND starts_with( slot_name, '$PREFIX' )";
    my $names  = join ', ', map { "'" . slot_name($_) . "'" } sort keys %addresses;
    my $wanted = "SELECT unnest( ARRAY[$names]::name[] ) WHERE current_setting( 'max_slot_wal_keep_size' ) <> '-1'";
    $ask->( <<"SQL" ) or return;
SELECT count( pg_drop_replication_slot( slot_name ) ) FROM pg_replication_slots
WHERE $ours AND NOT active AND ( slot_name NOT IN ( $wanted ) OR restart_lsn IS NULL OR wal_status = 'lost' )
SQL
    my $missing = "$wanted EXCEPT SELECT slot_name FROM pg_replication_slots";
    $ask->("SELECT pg_create_physical_replication_slot( name, true ) FROM ( $missing ) AS missing ( name )");
    my @needed = -e "$server{data}/standby.signal" ? as_on_primary( $ask, keys %addresses ) : as_received(%addresses);
    $ask->( sprintf $ADVANCE, join ', ', @needed ) if @needed;
    return;
}

# Rows of a slot's name and the position from which its copy needs WAL; NULL for a copy that is away.
sub as_received {
    my (%addresses) = @_;
    return map {
        sprintf q{( '%s'::name, ( SELECT min( coalesce( flush_lsn, write_lsn ) ) FROM pg_stat_replication
          WHERE application_name = '%s' OR application_name = 'pg_basebackup' AND client_addr = '%s' ) )},
            slot_name($_), $_, $addresses{$_}
    } keys %addresses;
}

# The only other copy is the primary. Of several, the primary is the one for which it has no slot itself; its answer needs
# PostgreSQL 15 (READ_REPLICATION_SLOT), and without an answer no slot moves.
sub as_on_primary {
    my ( $ask, @nodes ) = @_;
    my ($row) = $ask->(q{SELECT current_setting( 'primary_conninfo' ) FROM pg_stat_wal_receiver WHERE status = 'streaming'}) or return;
    my @positions = ('');
    if ( @nodes > 1 ) {
        my $way = $row->[0];
        local $ENV{PGPASSWORD} = main::tuchanka_take_secret( \$way );
        my @words = ( '-XAtqw', '-d', "$way dbname=replication replication=true connect_timeout=2 application_name=resource-agent" );
        push @words, map { ( '-c', 'READ_REPLICATION_SLOT ' . slot_name($_) ) } @nodes;
        @positions = main::tuchanka_says( 4, 'psql', @words ) =~ m{^\w*\|([0-9A-F/]*)\|\d*$}mg;
        return if @positions != @nodes || 1 != grep { $_ eq '' } @positions;
    }
    return map { sprintf "( '%s'::name, %s )", slot_name($_), shift(@positions) =~ s/^(.+)$/'$1'::pg_lsn/r || 'pg_last_wal_replay_lsn()' } @nodes;
}

1;
