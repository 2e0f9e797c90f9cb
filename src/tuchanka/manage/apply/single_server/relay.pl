# Lets the new standbys reach a server that listens only on the loopback interface, until the hand-over.
# The server sees the node's own address as the client's, so no rule of pg_hba.conf for localhost applies.
# Arguments: the node's address, the port, and the addresses of the standbys.
use strict;
use warnings;
use IO::Socket::INET;

my ( $address, $port, @standbys ) = @ARGV;
my $listener = IO::Socket::INET->new( LocalAddr => $address, LocalPort => $port, Listen => 16, ReuseAddr => 1 )
    or die "cannot listen on $address:$port: $@\n";
$SIG{CHLD} = 'IGNORE';

sub pass_on {
    my ( $from, $to ) = @_;
    while ( sysread $from, my $bytes, 1 << 18 ) { print {$to} $bytes or last }
    shutdown $_, 2 for $from, $to;
    exit;
}

while (1) {
    my $client = $listener->accept or next;
    next if !grep( { $_ eq ( $client->peerhost // '' ) } @standbys ) || ( fork // 1 );
    close $listener;
    my $server = IO::Socket::INET->new( LocalAddr => $address, PeerAddr => "127.0.0.1:$port" ) or exit 1;
    ( fork // exit 1 ) ? pass_on( $client, $server ) : pass_on( $server, $client );
}
