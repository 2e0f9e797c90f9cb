# Prints an empty line four times a second, and the journal's messages that match the pattern in the argument.
# When its output is closed, it stops its child process and exits.
$| = 1;
my ($wanted, $rest, $bits) = (qr/$ARGV[0]/, "", "");
my $child = open my $journal, "-|", qw(journalctl --quiet --follow --lines=0 --output=short-unix);
$SIG{$_} = sub { kill "TERM", $child if $child; exit } for qw(PIPE TERM HUP);
vec($bits, fileno $journal, 1) = 1 if $child;
while (print "\n") {
    next if select(my $ready = $bits, undef, undef, 0.25) < 1;
    sysread $journal, $rest, 1 << 16, length $rest or $bits = "";
    while ($rest =~ s/\A(.*)\n//) {
        my ($unit, $message) = $1 =~ /^\S+ \S+ (\S+?)(?:\[\d+\])?:\s+(.*)/ or next;
        print "$unit $message\n" if $message =~ $wanted;
    }
    select undef, undef, undef, 0.02;
}
