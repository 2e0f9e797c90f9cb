use strict;
use warnings;
use Table;

use Socket;

subject 'agent/paf_shortcuts.pl', 'main';

table tuchanka_delete => { args => [ 'run/db', 'x' ], _get_priv_attr => 'set', acts => 'tuchanka_paf_delete' },
    [ 'a set attribute is deleted',     'tuchanka_paf_delete, =, +run/db.attribute.x' ],
    [ 'an unset attribute is noted',    '=, +run/db.attribute.x', _get_priv_attr => '' ],
    [ 'a noted deletion is enough',     '=',                      'run/db.attribute.x' => '' ];

table tuchanka_where => {},
    [ 'a stop gets the data directory', '= /pg_ctl --pgdata data stop', args => [qw(data /pg_ctl --pgdata etc stop)] ],
    [ 'a start gets the configuration', '= /pg_ctl --pgdata etc start', args => [qw(data /pg_ctl --pgdata etc start)] ];

my $journal;
sub open_journal { return socket( $journal, AF_UNIX, SOCK_DGRAM, 0 ) && bind $journal, pack_sockaddr_un('log') }
sub log_message {
    local $ENV{PATH} = 'nowhere';
    local $SIG{__WARN__} = sub { };
    my ( $status, $message ) = tuchanka_system( qw(logger -t tag -p), @_, 'text' );
    recv $journal, $message, 100, MSG_DONTWAIT if $journal;
    return $status ? 'logger' : $message;
}
table \&log_message => { before => \&open_journal, args => ['daemon.err'] },
    [ 'a message goes to the journal',    '= <27>tag: text' ],
    [ 'another facility goes to logger',  '= logger', args => ['local0.err'] ],
    [ 'without a journal logger is run',  '= logger', before => undef ];

my %stop = ( args => [qw(data pg_ctl -w --timeout 2 stop)], _runas => 0, tuchanka_has_sent_all => 1, acts => 'tuchanka_hang_up' );
table tuchanka_pg_ctl => \%stop,
    [ 'a stop is awaited',                '= 0',                   tuchanka_is_done => [ 0, 1 ] ],
    [ 'a slow stop ends silent clients',  'tuchanka_hang_up, = 0', tuchanka_is_done => [ (0) x 51, 1 ] ],
    [ 'the wait has a deadline',          '= 1',                   tuchanka_is_done => 0, acts => '' ],
    [ 'a switchover awaits only the WAL', '= 0',                   tuchanka_is_done => 0, before => sub { our $tuchanka_hands_over = 1 } ];

table tuchanka_has_sent_all => { args => ['data'], control(1), tuchanka_list_children => list( 9, 10 ), tuchanka_command => 'postgres: logger' },
    [ 'all WAL is sent',                '= 1' ],
    [ 'a walsender is left',            '=',   tuchanka_command => 'postgres: walsender' ],
    [ 'the checkpoint is not written',  '= 0', control(3) ];

my %start = ( args => [qw(data pg_ctl)], 'data/postmaster.pid' => [ '', -3600 ], tuchanka_serves => 1, _runas => 3 );
table tuchanka_start => { %start, waitpid => [ 0, sub { $? = 256; 77 } ] },
    [ 'a start ends when the server serves', '= 0' ],
    [ 'an old file does not count',          '= 1',    'data/postmaster.pid' => [ '', 3600 ] ],
    [ 'a child runs pg_ctl',                 'exit 3', fork => 0 ];

table tuchanka_is_done => { control(5) },
    [ 'a standby is not promoted yet',  '=',   args => [qw(data promote)] ],
    [ 'a server without a PID stopped', '= 1', args => [qw(data stop)] ];
