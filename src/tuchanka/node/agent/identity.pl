# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Makes ocf:tuchanka:pgsqlms act on the instance's own server and data only. Otherwise it would monitor
# another PostgreSQL that has taken the port, such as Debian's 17/main after a boot.
#
# - The lock file beside the socket names the data directory of the server that holds the socket.
# - The system identifier of the data is recorded by the first monitor on this node. Data with another identifier in the
#   same directory (another disk is mounted there, or initdb was run) is neither started nor promoted.
#
# Neither check starts a process or asks a server, so a failover takes no longer.
package Identity;
use strict;
use warnings;
use Common;

# Returns the OCF status with which the action has to end, or undef if the action may go on.
sub check {
    my ( $action, $recurs ) = @_;
    if ( defined( my $other = find_other_server() ) ) {
        return refuse( $action, $recurs, "another PostgreSQL server, with the data directory $other, has the port $PORT" );
    }
    if ( $action eq 'start' && !find_postmaster() && is_port_taken() ) {
        return refuse( $action, $recurs, "another program listens on the port $PORT" );
    }
    return if !$recurs && $action !~ /^(?:start|promote)$/;
    my $found = read_control()->{system};
    return if !$found;
    my $recorded = read_recorded_identifier();
    return record_identifier($found) if !defined $recorded && $recurs;
    return if ( $recorded // $found ) eq $found;
    return refuse( $action, $recurs, "$DATA holds the database system $found, not $recorded ($IDENTITY_FILE)" );
}

# To a probe and a stop the instance is stopped, unless its own server runs as well. A monitor's hard error moves the primary.
sub refuse {
    my ( $action, $recurs, $reason ) = @_;
    return $OK if $action eq 'notify';
    return stop_own_server() if $action eq 'stop';
    return $NOT_RUNNING if $action eq 'monitor' && !$recurs && !find_postmaster();
    return report_failure( $action eq 'start' ? $ERR_GENERIC : $ERR_PERM, $reason );
}

sub stop_own_server { require 'postmaster.pl'; return Postmaster::stop() ? $OK : $ERR_GENERIC }

sub is_same_directory {
    my ( $first, $second ) = map { join ':', map { $_ // '' } ( stat $_ )[ 0, 1 ] } @_;
    return $first =~ /\d/ && $first eq $second;
}

# A postmaster has its data directory as its current directory; the number in a stale lock file may be any process's.
sub find_other_server {
    my ( $pid, $directory ) = read_file($SOCKET_LOCK) =~ /^(\d+)\n(.*)/ or return;
    return if $directory eq $DATA || is_same_directory( $directory, $DATA );
    return is_same_directory( "/proc/$pid/cwd", $directory ) ? $directory : undef;
}

# PostgreSQL would start on the addresses that are left, with a warning. The kernel lists the listeners (0A) first.
sub is_port_taken {
    open my $file, '<', $ENV{TUCHANKA_TCP} // '/proc/net/tcp' or return 0;
    my $wanted = sprintf '%04X', $PORT;
    while ( my $line = readline $file ) {
        my ( $local_port, $state ) = $line =~ /^\s*\d+: \w+:(\w+) \S+ (\w+)/ or next;
        return 0 if $state ne '0A';
        return 1 if $local_port eq $wanted;
    }
    return 0;
}

# The record of another directory is that of the version before an upgrade.
sub read_recorded_identifier {
    my ( $identifier, $directory ) = read_lines($IDENTITY_FILE);
    return defined $directory && $directory eq $DATA ? $identifier : undef;
}

# A record that can't be written, or is cut short, is tried again by the next monitor.
sub record_identifier {
    my ($identifier) = @_;
    mkdir $_ for find_parent( find_parent($IDENTITY_FILE) ), find_parent($IDENTITY_FILE);
    open my $file, '>', $IDENTITY_FILE or return;
    print {$file} "$identifier\n$DATA\n";
    sync_file($file);
    return;
}

1;
