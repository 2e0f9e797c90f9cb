# Prints the ports that do not answer. Arguments: a timeout in seconds, then PROTOCOL:ADDRESS:PORT for each port.
# A pair's keeper drops Corosync's packets for a while after it has fenced the peer. That time does not count.
use IO::Socket::INET; use IO::Select;
my $patience = shift;
my $end = time + $patience;
for my $way (@ARGV) {
    next if fork;
    my ($protocol, $peer) = split /:/, $way, 2;
    while (time < $end) {
        my $socket = IO::Socket::INET->new(PeerAddr => $peer, Proto => $protocol, Timeout => 1);
        exit if $socket and $protocol eq 'tcp';
        exit if $socket and $socket->send('there?') and IO::Select->new($socket)->can_read(1)
            and defined $socket->recv(my $word, 9);
        $end = time + $patience if $protocol eq 'udp' and `nft list set inet tuchanka-pair links 2>/dev/null` =~ /expires/;
        select undef, undef, undef, 0.2;
    }
    print "$way\n";
    exit;
}
1 while wait > 0;
