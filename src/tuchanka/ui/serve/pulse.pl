# Prints an empty line four times a second, and the whole lines of the shell script in the argument.
# When its output is closed, it stops its child process and exits.
$| = 1;
my ($rest, $bits) = ("", "");
my $child = open my $events, "-|", "sh", "-c", $ARGV[0];
$SIG{$_} = sub { kill "TERM", $child if $child; exit } for qw(PIPE TERM HUP);
vec($bits, fileno $events, 1) = 1 if $child;
while (print "\n") {
    next if select(my $ready = $bits, undef, undef, 0.25) < 1;
    sysread $events, $rest, 1 << 16, length $rest or $bits = "";
    print $1 if $rest =~ s/\A(.*\n)//s;
    select undef, undef, undef, 0.02;
}
