use strict;
use warnings;
use Cwd ();
use Table;
use Rounds;

my $AID = 'package FirstAid; sub configure { } sub run_for_watch { print "$_[0] $ENV{OCF_RESKEY_pgdata}\n"; 3 } 1';

# The postmaster changes its state before the third round.
sub becomes { my ($state) = @_; return round => sub { Table::write_file( 'proc/5/stat', "5 (postgres) $state 1" ) if $_[0] == 2 } }

# A round takes 0.1 s. "syscall" is pidfd_open.
subject 'postgres_watch.pl', undef, WATCH_PROC => 'proc', WATCH_PERMITS => 'run', WATCH_AID => './aid.pl', './aid.pl' => $AID,
    'run/db.permit' => "OCF_RESKEY_pgdata=data\n", 'data/postmaster.pid' => "5\n", 'proc/5/stat' => '5 (postgres) S 1',
    readlink => sub { Cwd::abs_path('data') }, syscall => 9, waitpid => 0, acts => 'fork close()', rounds => 40;

table sub { Rounds::run('postgres_watch.pl') } => {},
    [ 'a running server needs no first aid',      'exit 0' ],
    [ 'an exit starts first aid',                 'fork, exit 3, +proc/5/stat, says ended data',   becomes('Z'), fork => 0 ],
    [ 'a suspension starts first aid',            'fork, exit 3, +proc/5/stat, says stopped data', becomes('T'), fork => 0 ],
    [ 'a suspended server is reported only once', 'fork, close(9), exit 0, +proc/5/stat',          becomes('T') ],
    [ 'a kernel without pidfd is polled',         'fork, exit 0, +proc/5/stat',                    becomes('T'), syscall => -1 ],
    [ 'a short suspension is left alone',         'exit 0, +proc/5/stat',                          becomes('T'), rounds => 6 ],
    [ 'another process with that PID is ignored', 'exit 0, +proc/5/stat',                          becomes('Z'), readlink => '/' ],
    [ 'the watch ends with the permit', 'close(9), exit 0, -run/db.permit', round => sub { unlink 'run/db.permit' } ];
