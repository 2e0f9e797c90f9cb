# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Tells a standby where its primary is, for an instance that has more than two copies and no VIP. postgresql.conf lists all
# other nodes, but a WAL receiver waits without end for a host that accepts its connection and then says nothing. So the
# agent names the primary alone, in a file that postgresql.conf includes:
#
# - before and after a promotion, and at a start, the node that Pacemaker's notification names;
# - in a standby's monitor, the node that Pacemaker reports, in case the primary has moved during a maintenance.
package FollowPrimary;
use strict;
use warnings;
use Common;

my $EVERY_S = 5;

# Arguments: the action, and the address of each node.
sub follow {
    my ( $action, %addresses ) = @_;
    return unlink $PRIMARY_CONF if $action eq 'stop';
    my @primaries = find_primary($action);
    return unlink $PRIMARY_CONF if $action eq 'start' && !@primaries;
    return if @primaries != 1 || $primaries[0] eq $NODE;
    my $address = $addresses{ $primaries[0] } // return;
    write_conninfo($address) or return;
    my $reload = "SELECT pg_reload_conf() WHERE current_setting( 'primary_conninfo' ) NOT LIKE 'host=$address %'";
    return $action eq 'start' || Server::fetch_rows($reload);
}

sub find_primary {
    my ($action) = @_;
    if ( $action eq 'start' || $action eq 'notify' && read_meta('notify_operation') eq 'promote' ) {
        return list_nodes( list_nodes('promote') ? 'promote' : 'promoted' );
    }
    return if $action ne 'recurring monitor' || is_promoted_role();
    return if abs( measure_age($PRIMARY_CONF) ) < $EVERY_S;
    return qx{timeout 2 crm_resource --locate --resource $INSTANCE-clone 2>/dev/null} =~ /running on: (\S+) (?:Promoted|Master)/g;
}

# The other parameters are those of postgresql.conf, which apply may have changed since the last time.
sub write_conninfo {
    my ($address) = @_;
    my $config = Server::open_as_owner( '<', "$CONFIG/postgresql.conf" ) or return;
    my ($line) = grep { /^primary_conninfo\b/ } reverse readline $config or return;
    $line =~ s/host=\S+(?: target_session_attrs=\S+)?/host=$address/;
    return replace_file( $PRIMARY_CONF, $line, 0644 );
}

1;
