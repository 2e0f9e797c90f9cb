use strict;
use warnings;
use Table;

subject 'Common.pm', 'Common';

table sub { umask 027; Common::replace_file( 'file', 'text', @_ ); sprintf '%o', ( stat 'file' )[2] & 0777 } => {},
    [ 'a file follows the umask',   '= 640, +file' ],
    [ 'a mode overrides the umask', '= 644, +file', args => [0644] ];

table sub { open my $file, '>', 'file' or die $!; Common::sync_file( $file, 'data' ) } => {},
    [ 'a file and its directory are flushed',     '= 1, +file', 'IO::Handle::sync' => 1 ],
    [ 'a file that is not flushed is a failure',  '= 0, +file', 'IO::Handle::sync' => [ 0, 1 ] ],
    [ 'a directory that is not flushed fails too', '= 0, +file', 'IO::Handle::sync' => [ 1, 0 ] ];

table raise_priority => { args => [9], acts => 'setpriority()' },
    [ 'a leader takes its session along', 'setpriority(0 9 -10), =, +proc/9/autogroup', 'proc/9/stat' => '9 (a) b) S 1 9 9 0' ],
    [ 'another process does not',         'setpriority(0 9 -10), =',                    'proc/9/stat' => '9 (a) b) S 1 9 8 0' ];

table is_exiting => { args => [9] },
    [ 'a process that frees its memory is exiting', '= 4', 'proc/9/stat' => '9 (a) b) R 1 9 9 0 -1 4195404 7' ],
    [ 'a running process is not',                   '= 0', 'proc/9/stat' => '9 (a) b) R 1 9 9 0 -1 4194368 7' ],
    [ 'nor is a process that is gone',              '=' ];
