# Prints "reached" if a full-size packet gets to a VIP, "small SIZE" if only a connection does, or "unreached".
# Arguments: the VIP, the port and a timeout in seconds. Both hold_vip.pl and PostgreSQL hang up on the packet.
use strict; use warnings; use IO::Socket::INET; use IO::Select; use Socket qw(IPPROTO_TCP TCP_MAXSEG);
my ( $vip, $port, $seconds ) = @ARGV;
my ( $end, $result ) = ( time + $seconds, 'unreached' );
while ( time < $end ) {
    system qw(ip neigh flush to), $vip;
    my $socket = IO::Socket::INET->new( PeerAddr => "$vip:$port", Timeout => 1 );
    if ( !$socket ) { select undef, undef, undef, 0.2; next }
    my $size = $socket->getsockopt( IPPROTO_TCP, TCP_MAXSEG );
    syswrite $socket, "\0" x $size;
    $result = IO::Select->new($socket)->can_read($seconds) ? 'reached' : "small $size";
    last;
}
system qw(ip neigh flush to), $vip;
print "$result\n";
