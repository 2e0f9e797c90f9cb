use strict;
use warnings;
use FindBin ();
use Table;
no warnings qw(once redefine prototype);

my ( $LOST, $MEMBER ) = ( "Quorate: Yes\n 1 1 a (local)\n", "Quorate: Yes\n 1 1 a (local)\n 2 1 b\n" );
my $RESET = 'system(*b is taken for reset by its watchdog';
my $OFF   = 'system(*b is off: its device said so*)';

# Answers of waitpid: the device's agent has ended, or it is still running after a while.
sub ended { my ($status) = @_; return sub { $? = $status << 8; 77 } }
my $hangs = sub { return 77 if !$_[1]; Table::pause(0.75); 0 };

# Runs the script as the "name" in front of the agent ./fence_x, with the "request" on its standard input.
sub run_script {
    local @ARGV = @_;
    ( $FindBin::Script, $FindBin::RealBin ) = ( Table::call('name'), '.' );
    chmod 0755, 'fence_x';
    close STDIN;
    open STDIN, '<', \( Table::call('request') =~ s/ |$/\n/gr . "nodename=b\n" ) or die $!;
    my $open = \&CORE::GLOBAL::open;
    *CORE::GLOBAL::open        = sub (*;$@) { Table::call('capture_errors') if $_[1] eq '>&'; goto &{$open} };
    *CORE::GLOBAL::getpriority = sub { 0 };
    *CORE::GLOBAL::setpriority = sub { Table::call( 'setpriority', @_ ) };
    *POSIX::setsid             = sub { Table::call('setsid') };
    select STDERR;
    do "$Table::SOURCES/fence_at_once.pl";
    die $@;
}

subject 'fence_at_once.pl', undef, name => 'fence_x_at_once', request => 'action=off watchdog_timeout=2', output => $LOST,
    waitpid => ended(0), acts => 'fork system() setpriority()';

table \&run_script => {},
    [ 'another name is refused',           'exit *, says *the name has to be*', name => 'fence_x' ],
    [ 'arguments go to the agent',         'exec(./fence_x -o list)',           args => [qw(-o list)] ],
    [ 'the metadata have its own name',    'exit 0, says *"fence_x_at_once">',  args => [qw(-o metadata)], output => '<resource-agent name="fence_x">' ],
    [ 'without a watchdog, the device decides', 'fork, exit 2',                 request => 'action=off', waitpid => ended(2) ],
    [ 'a monitor has a low priority', 'setpriority(0 0 10), fork, exit 2', request => 'action=monitor watchdog_timeout=2', waitpid => ended(2) ];

table \&run_script => { waitpid => ended(1) },
    [ 'a device that confirms ends the wait',     "fork, $OFF, exit 0",       waitpid => ended(0) ],
    [ 'a device that failed is asked again',      "fork, fork, $OFF, exit 0", waitpid => [ ended(1), ended(0) ] ],
    [ 'the watchdog gets its whole time',         "fork, fork, fork, $RESET 2.00 s *status 1), exit 0" ],
    [ 'a device that hangs costs no more time',   "fork, $RESET 2.27 s *gave no answer), exit 0", waitpid => $hangs ],
    [ 'a member is not taken for reset',          'fork, exit 1', output => $MEMBER ],
    [ 'the slow device of a member is awaited',   "fork, $OFF, exit 0", output => $MEMBER, waitpid => [ ($hangs) x 4, ended(0) ] ],
    [ 'without quorum, nothing is taken for reset', 'fork, exit 1', output => "Quorate: No\n" ],
    [ 'a node that has joined again is not fenced', 'fork, fork, fork, system(*b is not fenced*), exit 1', output => [ $LOST, $MEMBER ] ];

table \&run_script => { request => 'action=reboot watchdog_timeout=2', acts => 'fork setsid system()' },
    [ 'a reboot is reported before the node is on', "fork, $OFF, fork, exit 0" ],
    [ 'a detached process powers it on',  "fork, $OFF, fork, setsid, fork, exit 0", fork => [ 77, 0, 77 ] ],
    [ 'that process tries three times',   "fork, $OFF, fork, setsid, fork, fork, fork, system(*b may stay off*), exit 1",
        fork => [ 77, 0, 77 ], waitpid => [ ended(0), ended(1) ] ],
    [ 'a failed reboot powers nothing on', 'fork, exit 1', output => $MEMBER, waitpid => ended(1) ];

table \&run_script => { fork => 0, acts => 'setsid capture_errors', './fence_x' => qq{#!/bin/sh\nread -r line; echo "\$line" >&2; exit 3\n} },
    [ 'an agent with a deadline can be killed as a group', 'setsid, capture_errors, exit 3, says action=off', request => 'action=reboot watchdog_timeout=2' ],
    [ "any other agent stays in Pacemaker's group",        'exit 3, says action=reboot',                      request => 'action=reboot' ];
