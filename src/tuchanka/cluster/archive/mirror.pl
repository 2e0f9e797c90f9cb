# Carries the files of an archive from one machine to another, in pieces. Arguments: a verb, and the directory.
#
#   read   takes a line "OFFSET LENGTH SIZE MTIME PATH" for each piece, and prints that line and the piece's bytes.
#          It skips a file that has changed or has been deleted since the listing.
#   write  takes that output. A file gets its name only when it is complete and flushed.
use strict;
use warnings;
use File::Path qw(make_path);
use IO::Handle;

my ( $verb, $directory ) = @ARGV;
my $incomplete = '.incoming';
chdir $directory or die "$directory: $!\n";
umask 027;
binmode $_ for *STDIN, *STDOUT;
while ( my $line = <STDIN> ) {
    chomp $line;
    ( $verb eq 'read' ? \&read_piece : \&write_piece )->( split / /, $line, 5 );
}
close STDOUT or die "standard output: $!\n";

sub read_piece {
    my ( $offset, $length, $size, $mtime, $path ) = @_;
    my $file;
    if ( !open $file, '<:raw', $path ) {
        return if $!{ENOENT};
        die "$path: $!\n";
    }
    seek $file, $offset, 0 or die "$path: $!\n";
    my $count = read( $file, my $bytes, $length ) // die "$path: $!\n";
    my ( $size_now, $mtime_now ) = ( stat $file )[ 7, 9 ];
    print "@_\n", $bytes if $count == $length && $size_now == $size && $mtime_now == $mtime;
    return;
}

sub write_piece {
    my ( $offset, $length, $size, $mtime, $path ) = @_;
    ( read( STDIN, my $bytes, $length ) // -1 ) == $length or die "$path: the input has ended early\n";
    return if $offset && ( -s $incomplete || 0 ) != $offset;
    open my $file, $offset ? '>>:raw' : '>:raw', $incomplete or die "$directory: $!\n";
    print {$file} $bytes and $file->flush and $file->sync and close $file or die "$path: $!\n";
    return if $offset + $length < $size;
    make_path($1) if $path =~ m{(.*)/};
    utime $mtime, $mtime, $incomplete or die "$path: $!\n";
    rename $incomplete, $path or die "$path: $!\n";
    return;
}
