#!/usr/bin/perl
# flush_changes DEPTH:DIRECTORY...: fsync the small files and the directories that have changed recently.
#
# The kernel has written older changes by itself. Unlike sync(2) and syncfs(2), this doesn't wait for a database's dirty
# pages. Other users own some of the directories, so each is held open, and no link in it is followed.
use strict;
use warnings;
use Fcntl qw(O_RDONLY O_DIRECTORY O_NOFOLLOW O_NONBLOCK);
use IO::Handle;

my $RECENT_S      = 300;
my $LARGEST_BYTES = 4 << 20;
my $status        = 0;

sub report_failure {
    my ($path) = @_;
    return if $!{ENOENT} || $!{EINVAL};    # it is gone, or its file system has no fsync
    return if $!{EACCES};                  # root has not written it either, as on NFS
    warn "$path: $!\n";
    $status = 1;
    return;
}

sub flush {
    my ( $opened_as, $path, $flags, $depth ) = @_;
    sysopen my $handle, $opened_as, O_RDONLY | O_NONBLOCK | $flags or return report_failure($path);
    my ( $device, $changed ) = ( stat $handle )[ 0, 10 ];
    flush_entries( '/proc/self/fd/' . fileno $handle, $path, $device, $depth - 1 ) if -d _;
    return if $changed < $^T - $RECENT_S;
    return $handle->sync || report_failure($path);
}

sub flush_entries {
    my ( $held, $path, $device, $depth ) = @_;
    opendir my $listing, $held or return report_failure($path);
    for my $name ( grep { !/^\.\.?\z/ } readdir $listing ) {
        my @stat = lstat "$held/$name" or next;
        my $is_changed_file = -f _ && $stat[7] <= $LARGEST_BYTES && $stat[10] >= $^T - $RECENT_S;
        my $is_subdirectory = -d _ && $depth > 0 && $stat[0] == $device;
        flush( "$held/$name", "$path/$name", O_NOFOLLOW, $depth ) if $is_changed_file || $is_subdirectory;
    }
    return;
}

for (@ARGV) {
    my ( $depth, $directory ) = split /:/, $_, 2;
    flush( $directory, $directory, O_DIRECTORY, $depth );
}
exit $status;
