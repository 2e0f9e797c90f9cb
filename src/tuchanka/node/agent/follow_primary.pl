# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Tells a standby where its primary is, for an instance that has more than two copies and no VIP. postgresql.conf lists all
# other nodes, but a WAL receiver waits without end for a host that accepts its connection and then says nothing. So the
# agent names the primary alone, in a file that postgresql.conf includes:
#
# - before and after a promotion, and at a start, the node that Pacemaker's notification names;
# - in a standby's monitor, the node that Pacemaker reports, in case the primary has moved during a maintenance.
#
# What is called here without a definition is in server.pl.
package FollowPrimary;
use strict;
use warnings;

my $EVERY_S = 5;

sub meta { return $ENV{"OCF_RESKEY_CRM_meta_$_[0]"} // '' }

# Arguments: the instance, the action, and the address of each node.
sub follow {
    my ( $instance, $action, %addresses ) = @_;
    my $file = ( $ENV{TUCHANKA_FOLLOWING} // '/run/tuchanka-' ) . "$instance.primary.conf";
    return unlink $file if $action eq 'stop';
    my @primaries = find_primary( $instance, $action, $file );
    return unlink $file if $action eq 'start' && !@primaries;
    return if @primaries != 1 || $primaries[0] eq meta('on_node');
    my $address = $addresses{ $primaries[0] } // return;
    my %server  = main::tuchanka_server();
    write_conninfo( $file, $address ) or return;
    my $reload = "SELECT pg_reload_conf() WHERE current_setting( 'primary_conninfo' ) NOT LIKE 'host=$address %'";
    return $action eq 'start' || main::tuchanka_ask( \%server, $reload );
}

sub find_primary {
    my ( $instance, $action, $file ) = @_;
    if ( $action eq 'start' || $action eq 'notify' && meta('notify_operation') eq 'promote' ) {
        my ($named) = grep { /\S/ } map { meta("notify_${_}_uname") } qw(promote promoted master);
        return split ' ', $named // '';
    }
    return if $action ne 'recurring monitor' || meta('role') =~ /^(?:Promoted|Master)$/;
    return if -e $file && abs( time - ( stat _ )[9] ) < $EVERY_S;
    return qx{timeout 2 crm_resource --locate --resource $instance-clone 2>/dev/null} =~ /running on: (\S+) (?:Promoted|Master)/g;
}

# The other words are those of postgresql.conf, which apply may have changed since the last time.
sub write_conninfo {
    my ( $name, $address ) = @_;
    my $config = main::tuchanka_open( '<', "$ENV{OCF_RESKEY_pgdata}/postgresql.conf" ) or return;
    my ($line) = grep { /^primary_conninfo\b/ } reverse readline $config or return;
    $line =~ s/host=\S+(?: target_session_attrs=\S+)?/host=$address/;
    open my $file, '>', "$name.$$" or return;
    chmod 0644, $file;    # the server's user reads it, whatever Pacemaker's umask
    return print( {$file} $line ) && close($file) && rename "$name.$$", $name;
}

1;
