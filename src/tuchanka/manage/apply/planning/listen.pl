# Listens on ports until it is killed, so that knock.pl can test the firewall. A port that is in use is skipped, since
# its daemon answers. Arguments: the machine's addresses with commas, then PROTOCOL:PORT for each port.
use IO::Socket::INET; use IO::Select;
my ($addresses, $all) = (shift, IO::Select->new);
for (@ARGV) {
    my ($protocol, $port) = split /:/;
    my @tcp = $protocol eq 'tcp' ? (Listen => 32, ReuseAddr => 1) : ();
    for my $address (split /,/, $addresses) {
        my $socket = IO::Socket::INET->new(LocalAddr => $address, LocalPort => $port, Proto => $protocol, @tcp);
        $all->add($socket) if $socket;
    }
}
while (my @ready = $all->can_read) {
    $_->socktype == SOCK_DGRAM ? $_->recv(my $word, 9) && $_->send('here') : $_->accept for @ready;
}
