# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Makes ocf:tuchanka:pgsqlms act on the instance's own server and data only. PAF asks whichever server answers on the
# socket, so it would monitor and promote another PostgreSQL that has taken the port, such as Debian's 17/main after a boot.
#
# - The lock file beside the socket names the data directory of the server that holds the socket.
# - The system identifier of the data is recorded by the first monitor on this node. Data with another identifier in the
#   same directory (another disk is mounted there, or initdb was run) is neither started nor promoted.
#
# Neither check starts a process or asks a server, so a failover takes no longer.
package Identity;
use strict;
use warnings;

my ( $OK, $ERR_GENERIC, $ERR_PERM, $NOT_RUNNING ) = ( 0, 1, 4, 7 );    # OCF_ReturnCodes.pm
my $RECORDS = $ENV{TUCHANKA_IDENTITIES} // '/var/lib/tuchanka/identity';
my $SOCKETS = $ENV{TUCHANKA_TCP} // '/proc/net/tcp';

my $data       = $ENV{OCF_RESKEY_datadir} || $ENV{OCF_RESKEY_pgdata} || '/var/lib/pgsql/data';
my $port       = $ENV{OCF_RESKEY_pgport}  || 5432;
my $lock       = ( $ENV{OCF_RESKEY_pghost} || '/tmp' ) . "/.s.PGSQL.$port.lock";
my ($instance) = ( $ENV{OCF_RESOURCE_INSTANCE} // '' ) =~ /^([^:]*)/;

# Returns the OCF status with which the action has to end, or undef if the action may go on.
sub check {
    my ( $action, $recurs ) = @_;
    if ( defined( my $other = other_server() ) ) {
        return refuse( $action, $recurs, "another PostgreSQL server, with the data directory $other, has the port $port" );
    }
    if ( $action eq 'start' && !own_postmaster() && is_port_taken() ) {
        return refuse( $action, $recurs, "another program listens on the port $port" );
    }
    return if !$recurs && $action !~ /^(?:start|promote)$/;
    my $found = system_identifier();
    return if !$found;
    my $recorded = recorded_identifier();
    return record($found) if !defined $recorded && $recurs;
    return if ( $recorded // $found ) eq $found;
    return refuse( $action, $recurs, "$data holds the database system $found, not $recorded ($RECORDS/$instance)" );
}

# To a probe and a stop the instance is stopped, unless its own server runs as well. A monitor's hard error moves the primary.
sub refuse {
    my ( $action, $recurs, $why ) = @_;
    return $OK if $action eq 'notify';
    return stop_own_server() if $action eq 'stop';
    return $NOT_RUNNING if $action eq 'monitor' && !$recurs && !own_postmaster();
    print STDERR "ocf-exit-reason:$why\n";
    return $action eq 'start' ? $ERR_GENERIC : $ERR_PERM;
}

sub stop_own_server {
    my $pid = own_postmaster() or return $OK;
    kill 'INT', $pid;    # fast shutdown; Pacemaker's timeout ends this wait
    select undef, undef, undef, 0.05 while own_postmaster();
    return $OK;
}

sub first_lines {
    open my $file, '<', $_[0] or return;
    return map { ( scalar readline($file) // '' ) =~ s/\n//r } 1, 2;
}

sub is_same_directory {
    my ( $first, $second ) = map { join ':', map { $_ // '' } ( stat $_ )[ 0, 1 ] } @_;
    return $first =~ /\d/ && $first eq $second;
}

# A postmaster has its data directory as its current directory; the number in a stale lock file may be any process's.
sub other_server {
    my ( $pid, $directory ) = first_lines($lock) or return;
    return if $pid !~ /^\d+$/ || $directory eq $data || is_same_directory( $directory, $data );
    return is_same_directory( "/proc/$pid/cwd", $directory ) ? $directory : undef;
}

sub own_postmaster {
    my ($pid) = first_lines("$data/postmaster.pid") or return 0;
    return $pid =~ /^\d+$/ && is_same_directory( "/proc/$pid/cwd", $data ) ? $pid : 0;
}

# PostgreSQL would start on the addresses that are left, with a warning. The kernel lists the listeners (0A) first.
sub is_port_taken {
    open my $file, '<', $SOCKETS or return 0;
    my $wanted = sprintf '%04X', $port;
    while ( my $line = readline $file ) {
        my ( $own, $state ) = $line =~ /^\s*\d+: \w+:(\w+) \S+ (\w+)/ or next;
        return 0 if $state ne '0A';
        return 1 if $own eq $wanted;
    }
    return 0;
}

# The first field of the control file (pg_control.h). A damaged file is left to PostgreSQL, which checks its checksum.
sub system_identifier {
    open my $file, '<:raw', "$data/global/pg_control" or return;
    my $read = sysread $file, my $head, 8;
    return ( $read // 0 ) == 8 ? unpack( 'Q', $head ) : undef;
}

# The record of another directory is that of the version before an upgrade.
sub recorded_identifier {
    my ( $identifier, $directory ) = first_lines("$RECORDS/$instance");
    return defined $identifier && $directory eq $data ? $identifier : undef;
}

# A record that can't be written, or is cut short, is tried again by the next monitor.
sub record {
    my ($identifier) = @_;
    mkdir $_ for $RECORDS =~ s{/[^/]*$}{}r, $RECORDS;
    open my $file, '>', "$RECORDS/$instance" or return;
    print {$file} "$identifier\n$data\n";
    require IO::Handle;
    $file->flush and $file->sync;
    return;
}

1;
