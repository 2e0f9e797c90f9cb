use strict;
use warnings;
use Table;

subject 'postmaster.pl', 'Postmaster', list_processes => list();

my $fails = sub { $? = 256; 77 };
table start => { args => [ sub { 0 } ], find_postmaster => 9, is_serving => 0, waitpid => [ 0, $fails ] },
    [ 'a start ends when the server serves', '= 1', is_serving => 1 ],
    [ 'or with the patience of the caller',  '= 1', args => [ sub { 1 } ] ],
    [ 'an old status does not count',        '=',   is_serving => 1, find_postmaster => 0 ],
    [ 'pg_ctl reports a failure',            '=' ],
    [ 'a stale lock file is removed',        '=, -data/postmaster.pid', 'data/postmaster.pid' => 9 ],
    [ 'a child runs pg_ctl with all options', 'exec(*run-server * data -o -i -o -F)', fork => 0, OCF_RESKEY_start_opts => '-i', args => [ 0, '-F' ] ];

table log_early_errors => { acts => 'system()' },
    [ 'an error goes to the journal',        'system(logger *FATAL:  bad), =', 'Server::run_program' => "FATAL:  bad\n" ],
    [ 'the value of the setting does not',   '=', 'Server::run_program' => "on\n" ];

table clear_remains => { 'data/postmaster.pid' => 9, acts => 'kill_all', list_processes => 10, read_title => 'postgres: app SELECT', kill_all => 1 },
    [ 'an orphan is killed',                 'kill_all, = 1, -data/postmaster.pid' ],
    [ 'an exiting process is awaited',       'kill_all, = 1, -data/postmaster.pid', read_title => '' ],
    [ 'a survivor keeps its lock',           'kill_all, =', kill_all => 0 ],
    [ 'and so does a single-user server',    '=', read_title => "/bin/postgres\0--single" ];

table start_standby => { start => 1, acts => 'start' },
    [ 'the signal precedes the start',       'start, = 0, +data/standby.signal' ],
    [ 'no start without a durable signal',   '= 1, +data/standby.signal, says *cannot create*', sync_file => 0 ],
    [ 'a failed start is reported',          'start, = 1, says *did not start*', start => 0, 'data/standby.signal' => '' ];

table stop => { find_postmaster => [ 9, 9, 0 ], control(1), has_sent_all_wal => 1, kill_all => 1, acts => 'kill() kill_all end_silent_logins pause' },
    [ 'a fast shutdown is awaited',          'kill(INT 9), pause, = 1' ],
    [ 'a hand-over awaits only the WAL',     'kill(INT 9), = 1', args => [1] ],
    [ 'but all of it',                       'kill(INT 9), pause, = 1', args => [1], has_sent_all_wal => 0 ],
    [ 'a slow stop ends silent clients',     'end_silent_logins, = 1', find_postmaster => [ (9) x 111, 0 ], acts => 'end_silent_logins' ],
    [ 'a crash during a stop is a stop',     'kill(INT 9), pause, kill_all, = 1', control(3) ],
    [ 'orphans that survive are a failure',  'kill_all, = 0', find_postmaster => 0, kill_all => 0 ];

my %titles = ( 10 => 'checkpointer', 11 => 'archiver', 12 => 'walsender replicator', 13 => 'startup recovering' );
my %family = ( list_children => list( 10 .. 13 ), read_title => sub { "postgres: db: $titles{ $_[0] }" }, acts => 'raise_priority()' );
table stop => { find_postmaster => [ 9, 9, 0 ], kill_all => 1, %family },
    [ "a primary's last work goes first", 'raise_priority(10 12), = 1', control(6) ],
    [ 'no client waits for a standby',    '= 1',                        control(5) ];

table has_sent_all_wal => { control(1), 'data/postmaster.pid' => 9, 'proc/9/task/9/children' => 10, read_title => 'postgres: logger' },
    [ 'all WAL is sent',                '= 1' ],
    [ 'a walsender is left',            '=',   read_title => 'postgres: walsender' ],
    [ 'the archiver is not awaited',    '= 1', read_title => 'postgres: archiver' ],
    [ 'the checkpoint is not written',  '= 0', control(3) ];

sub states { return ( read_control => [ map { +{ state => $_ } } @_ ] ) }
table promote => { find_postmaster => 9, 'Server::run_program' => '', acts => 'Server::run_program pause', states( 5, 5, 6 ) },
    [ 'a promotion ends in production',      'Server::run_program, pause, = 0' ],
    [ 'only the replay goes first',          'raise_priority(13), = 0', %family ],
    [ 'crash recovery comes first',          'pause, pause, Server::run_program, = 0', states( 6, 4, 5, 6 ) ],
    [ 'a refusal is reported',               'Server::run_program, = 1, says *cannot', 'Server::run_program' => 'pg_ctl: cannot' ],
    [ 'a standby that exits has failed',     'Server::run_program, = 1, says *ended*', find_postmaster => [ 9, 0 ] ],
    [ 'a sleeping startup process is woken', 'kill(HUP 10), = 0', states( (5) x 4, 6 ), acts => 'kill()', list_children => 10, read_title => 'postgres: startup' ];
