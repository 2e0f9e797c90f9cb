# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Tells busy storage from storage that hangs, for first aid and for long actions: busy storage completes other writes.
#
# The completed writes are counted by the file system's block devices (Documentation/admin-guide/iostats.rst), by the
# members of a Btrfs file system or ZFS pool, or by the NFS client. Where no such counter is found (overlayfs, FUSE,
# CephFS, a container), the processes that write and flush the server's files are observed instead.
package StorageProgress;
use strict;
use warnings;
use Common;
use Cwd ();

my $ROOT    = $ENV{FIRST_AID_ROOT} // '';    # of /proc, /sys and /run
my $WAKEUPS = 3;                             # of a process that waits for storage
my $PAGE    = 8192;

# Returns a function that says whether the storage of the directory has made progress since this call. The other
# arguments are the processes that write to the directory.
sub watch {
    my ( $directory, @writers ) = @_;
    if ( my $count = find_counter($directory) ) {
        my $before = $count->();
        return sub { $count->() != $before };
    }
    my %before = map { $_ => read_process($_) } @writers;
    return sub { scalar grep { has_advanced( $before{$_}, read_process($_) ) } @writers };
}

# Returns a function that counts the completed writes, or nothing.
sub find_counter {
    my ($directory) = @_;
    my $device = format_device( ( stat $directory )[0] // return );
    return sub { count_writes($device) } if defined count_writes($device);
    my ( $point, $type, $source ) = find_mount( Cwd::abs_path($directory) // return ) or return;
    return sub { count_nfs_bytes($point) } if $type =~ /^nfs4?$/;
    my @devices = $type eq 'zfs' ? list_zfs_devices($source) : $type eq 'btrfs' ? list_btrfs_devices($source) : ();
    return if !defined count_writes(@devices);
    return sub { count_writes(@devices) };
}

sub format_device {
    my ($device) = @_;
    return join ':', $device >> 8 & 0xfff, $device & 0xff | $device >> 12 & 0xfff00;
}

# The mount point as the kernel writes it, the type and the source of the last mount above a path (proc_pid_mountinfo(5)).
sub find_mount {
    my ($path) = @_;
    my @found;
    for ( read_lines("$ROOT/proc/self/mountinfo") ) {
        my @mount = /^(?:\S+ ){4}(\S+) .*? - (\S+) (\S+)/ or next;
        my $point = $mount[0] =~ s/\\([0-7]{3})/chr oct $1/ger =~ s{/$}{}r;
        @found = @mount if index( "$path/", "$point/" ) == 0 && length $mount[0] >= length( $found[0] // '' );
    }
    return @found;
}

# udev records the pool's name as the label of each member. zpool(8) would block while the pool is suspended.
sub list_zfs_devices {
    my $pool = $_[0] =~ s{/.*}{}r;
    return map { /b(\d+:\d+)$/ } grep {
        my %lines = map { $_ => 1 } read_lines($_);
        $lines{'E:ID_FS_TYPE=zfs_member'} && $lines{"E:ID_FS_LABEL=$pool"}
    } glob "$ROOT/run/udev/data/b*";
}

sub list_btrfs_devices {
    my $name = ( Cwd::abs_path( $_[0] ) // $_[0] ) =~ s{.*/}{}r;
    my ($members) = grep { -e "$_/$name" } glob "$ROOT/sys/fs/btrfs/*/devices" or return;
    return map { read_lines($_) } glob "$members/*/dev";
}

# Undefined where the kernel lists none of the devices.
sub count_writes {
    my %devices = map { $_ => 1 } @_;
    my $sum;
    for ( read_lines("$ROOT/proc/diskstats") ) {
        my ( $major, $minor, undef, @counts ) = split ' ';
        $sum += $counts[4] if $devices{"$major:$minor"};
    }
    return $sum;
}

# The sixth number after "bytes:" is what the NFS server has confirmed as written.
sub count_nfs_bytes {
    my ($point) = @_;
    my ( $is_ours, $bytes ) = ( 0, 0 );
    for ( read_lines("$ROOT/proc/self/mountstats") ) {
        $is_ours = $1 eq $point if /^device \S+ mounted on (\S+) /;
        $bytes   = $1           if $is_ours && /^\s*bytes:(?:\s+\d+){5}\s+(\d+)/;
    }
    return $bytes;
}

# FUSE is the only storage for which a process waits in the state S.
sub read_process {
    my ($pid) = @_;
    my %fields = map { /^(\w+):\s+(\w+)/ } map { read_lines("$ROOT/proc/$pid/$_") } qw(status io);
    my $place = join '', read_lines("$ROOT/proc/$pid/wchan");
    return {
        waits   => scalar( ( $fields{State} // '' ) =~ /^[DR]$/ || $place =~ /request_wait_answer|fuse/ ),
        paused  => scalar( $place =~ /balance_dirty_pages/ ),
        wakeups => $fields{voluntary_ctxt_switches} // 0,
        written => $fields{wchar}                   // 0,
    };
}

# Only a process that was waiting for storage counts: the page cache takes writes while the storage hangs. In fsync(2) a
# process writes nothing, but is woken up as its pages reach the storage. With too many dirty pages a timer wakes it up.
sub has_advanced {
    my ( $before, $now ) = @_;
    return 0 if !$before->{waits};
    return 1 if $now->{written} - $before->{written} >= $PAGE;
    return !$before->{paused} && !$now->{paused} && $now->{wakeups} - $before->{wakeups} >= $WAKEUPS;
}

1;
