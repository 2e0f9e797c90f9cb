#!/usr/bin/perl
# Arms the watchdog, stops feeding it, and reports the seconds since the last keepalive until the server is reset.
#
# It reports to a file and to standard output, each from a process of its own: a disk or a network that stalls ends
# only one of the reports early. If the server still runs at the limit, it disarms the watchdog and prints "survived".
#
# Arguments: the device, its timeout, the limit in seconds, the file. It needs only perl-base.
use strict;
use warnings;
use Fcntl qw(O_CREAT O_SYNC O_TRUNC O_WRONLY);

my ( $device, $timeout, $limit, $path ) = @ARGV;
my $WDIOC_SETTIMEOUT = 0xC0045706;    # linux/watchdog.h
my $INTERVAL_S       = 0.02;
$| = 1;
$SIG{PIPE} = $SIG{HUP} = 'IGNORE';

sub uptime {
    open my $file, '<', '/proc/uptime' or die "/proc/uptime: $!\n";
    return ( split ' ', <$file> )[0];
}

sub report_until_limit {
    my ( $fed, $report ) = @_;
    while ( ( my $silence = uptime() - $fed ) < $limit ) {
        $report->( sprintf "%07.2f\n", $silence );
        select undef, undef, undef, $INTERVAL_S;
    }
}

sub disarm {
    my ($watchdog) = @_;
    syswrite $watchdog, 'V';
    close $watchdog;
}

sysopen my $record, $path, O_WRONLY | O_CREAT | O_TRUNC | O_SYNC, 0600 or die "$path: $!\n";
syswrite $record, "0000.00\n" or die "$path: $!\n";
system('sync') == 0 or die "sync has failed\n";

sysopen my $watchdog, $device, O_WRONLY or die "$device can't be opened: $!\n";
my $seconds = pack 'i', $timeout;
if ( !ioctl $watchdog, $WDIOC_SETTIMEOUT, $seconds ) {
    my $why = $!;
    disarm($watchdog);
    die "$device does not accept a timeout of $timeout s: $why\n";
}
syswrite $watchdog, '.';
my $fed = uptime();

my $writer = fork;
if ( defined $writer && !$writer ) {
    report_until_limit( $fed, sub { sysseek $record, 0, 0; syswrite $record, shift } );
    exit;
}
report_until_limit( $fed, sub { print shift } );
wait;
disarm($watchdog);
print "survived\n";
