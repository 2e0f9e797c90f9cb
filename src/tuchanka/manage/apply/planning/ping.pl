# Prints "reached" if a full-size ping is answered, "small SIZE" if only a short one is, or "unreached".
# Arguments: this machine's address, the other address, and a timeout in seconds for each size.
use strict; use warnings; use IO::Select; use Socket;
my ( $own, $other, $seconds ) = @ARGV;
my ( $ICMP, $IP_MTU_DISCOVER, $IP_PMTUDISC_PROBE ) = ( 1, 10, 3 );
my ($card) = qx{ip -4 -oneline address show to $own} =~ /^\d+: ([^\s@]+)/ or die "no interface has the address $own\n";
my ($mtu)  = qx{ip -oneline link show dev $card}     =~ / mtu (\d+)/      or die "$card has no MTU\n";
socket( my $socket, PF_INET, SOCK_RAW, $ICMP ) or die "cannot send pings: $!\n";
setsockopt $socket, 0, $IP_MTU_DISCOVER, $IP_PMTUDISC_PROBE;
bind( $socket, sockaddr_in( 0, inet_aton($own) ) ) or die "cannot use $own: $!\n";

sub is_answered {
    my ($size) = @_;
    my ( $id, $end ) = ( $$ % 0x7000, time + $seconds );
    my $ping = pack 'C x n n x' . ( $size - 26 ), 8, 0xf7ff - $id, $id;
    while ( time < $end ) {
        send $socket, $ping, 0, sockaddr_in( 0, inet_aton($other) );
        my $again = time + 1;
        while ( time < $again && IO::Select->new($socket)->can_read(0.2) ) {
            recv( $socket, my $packet, 65535, 0 ) // next;
            next if length $packet != $size;
            my ( $sender, $type, $answered ) = unpack 'x12 a4 x4 C x3 n', $packet;
            return 1 if $sender eq inet_aton($other) && $type == 0 && $answered == $id;
        }
    }
    return 0;
}
print !is_answered(64) ? "unreached\n" : is_answered($mtu) ? "reached\n" : "small $mtu\n";
