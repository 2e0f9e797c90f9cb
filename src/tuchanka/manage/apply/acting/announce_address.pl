# Broadcasts an ARP announcement (RFC 5227), since neighbours may remember another node for this address.
# Arguments: the interface and the address.
use strict; use warnings; use Socket;
my ( $card, $address ) = @ARGV;
my ( $AF_PACKET, $ARP, $IP, $ETHERNET, $REQUEST ) = ( 17, 0x806, 0x800, 1, 1 );
my ( $index, $mac ) = qx{ip -oneline link show dev $card} =~ m{^(\d+):.*link/ether (\S+)} or exit;    # not Ethernet
my $packet = pack 'n n C C n H12 a4 x6 a4', $ETHERNET, $IP, 6, 4, $REQUEST, $mac =~ tr/://dr, ( inet_aton($address) ) x 2;
socket( my $socket, $AF_PACKET, SOCK_DGRAM, 0 ) or die "cannot open a packet socket: $!\n";
send( $socket, $packet, 0, pack( 'S n i x3 C a8', $AF_PACKET, $ARP, $index, 6, "\xff" x 6 ) ) or die "cannot announce $address: $!\n";
