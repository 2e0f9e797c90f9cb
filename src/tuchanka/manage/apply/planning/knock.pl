# Prints the ports that do not answer. Arguments: a timeout in seconds, then PROTOCOL:ADDRESS:PORT for each port.
use IO::Socket::INET; use IO::Select;
my $end = time + shift;
for my $way (@ARGV) {
    next if fork;
    my ($protocol, $peer) = split /:/, $way, 2;
    while (time < $end) {
        my $socket = IO::Socket::INET->new(PeerAddr => $peer, Proto => $protocol, Timeout => 1);
        exit if $socket and $protocol eq 'tcp';
        exit if $socket and $socket->send('there?') and IO::Select->new($socket)->can_read(1)
            and defined $socket->recv(my $word, 9);
        select undef, undef, undef, 0.2;
    }
    print "$way\n";
    exit;
}
1 while wait > 0;
