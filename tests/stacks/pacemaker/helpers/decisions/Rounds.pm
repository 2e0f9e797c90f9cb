# Runs a watch, whose loop is endless, in a row of a table. The row gives "rounds", and may give "round": code that gets
# the number of each round before that round begins.
package Rounds;
use strict;
use warnings;
use Table;
no warnings qw(once redefine prototype);

our $now = 1000;

sub run {
    my ($script) = @_;
    my $round    = 0;
    my $wait     = sub {
        $now += $_[-1];
        exit 0 if ++$round > Table::call('rounds');
        Table::call( 'round', $round );
    };
    *Time::HiRes::sleep         = *CORE::GLOBAL::select = $wait;
    *Time::HiRes::clock_gettime = sub { $now };
    *CORE::GLOBAL::syscall      = sub { Table::call( 'syscall', @_ ) };
    *POSIX::close               = sub { Table::call( 'close',   @_ ) };
    *POSIX::uname               = sub { ('x86_64') x 5 };
    select STDERR;
    do "$Table::SOURCES/$script";
    die $@;
}

1;
