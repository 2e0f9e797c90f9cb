#!/usr/bin/perl
# A program of systemd, Corosync or Pacemaker on a plain server: passes its name and arguments to the stand-ins.
socket( my $site, 1, 1, 0 ) or die "socket: $!\n";
connect( $site, pack 'S Z*', 1, '/site/requests' ) or die "connect: $!\n";
syswrite $site, join "\0", readlink('/machine'), $0 =~ s{.*/}{}r, @ARGV, $ENV{CIB_file} ? '--file' : ();
shutdown $site, 1;
my ( $status, @lines ) = readline $site;
print @lines;
exit( $status // 1 );
