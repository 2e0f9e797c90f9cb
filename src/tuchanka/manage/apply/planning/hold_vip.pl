# Gives this node a VIP for some seconds, and accepts connections there unless a server has the port. The kernel removes
# the VIP even if this script is killed. Arguments: the node's address, the VIP, the port and the seconds.
use strict; use warnings; use IO::Socket::INET;
my ( $own, $vip, $port, $seconds ) = @ARGV;
my ($card) = qx{ip -4 -oneline address show to $own} =~ /^\d+: ([^\s@]+)/ or die "no interface has the address $own\n";
system( qw(ip address add), "$vip/32", dev => $card, valid_lft => $seconds, preferred_lft => $seconds ) == 0 or exit 1;
my $listener = IO::Socket::INET->new( LocalAddr => $vip, LocalPort => $port, Listen => 5, ReuseAddr => 1 ) or exit;
alarm $seconds;
while ( my $client = $listener->accept ) { sysread $client, my $data, 100_000 }
