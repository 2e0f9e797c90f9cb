# Connects its standard streams to the Unix socket in its argument. It needs only the modules of perl-base.
use strict;
use warnings;
use IO::Socket::UNIX;
my $server = IO::Socket::UNIX->new(shift) or die "$!\n";
my %target = (0 => \*STDIN, fileno $server => $server);
$_->autoflush(1) for $server, \*STDOUT;
while (1) {
    my $ready = '';
    vec($ready, $_, 1) = 1 for keys %target;
    select $ready, undef, undef, undef;
    for my $number (grep { vec $ready, $_, 1 } keys %target) {
        sysread $target{$number}, my $bytes, 65536 or exit;
        print { $number ? \*STDOUT : $server } $bytes;
    }
}
