use strict;
use warnings;
use Table;

use Socket;

subject 'paf_shortcuts.pl', 'Shortcuts';

table delete_attribute => { args => ['x'], 'main::_get_priv_attr' => 'set', acts => 'main::paf_delete_priv_attr' },
    [ 'a set attribute is deleted',     'main::paf_delete_priv_attr, =, +run/db.attribute.x' ],
    [ 'an unset attribute is noted',    '=, +run/db.attribute.x', 'main::_get_priv_attr' => '' ],
    [ 'a noted deletion is enough',     '=',                      'run/db.attribute.x' => '' ];

table use_data_directory => {},
    [ 'a stop gets the data directory', '= /pg_ctl --pgdata data stop', args => [qw(/pg_ctl --pgdata etc stop)] ],
    [ 'a start gets the configuration', '= /pg_ctl --pgdata etc start', args => [qw(/pg_ctl --pgdata etc start)] ];

my $journal;
sub open_journal { return socket( $journal, AF_UNIX, SOCK_DGRAM, 0 ) && bind $journal, pack_sockaddr_un('log') }
sub log_message {
    local $ENV{PATH} = 'nowhere';
    local $SIG{__WARN__} = sub { };
    my ( $status, $message ) = Shortcuts::run_logger( qw(logger -t tag -p), @_, 'text' );
    recv $journal, $message, 100, MSG_DONTWAIT if $journal;
    return $status ? 'logger' : $message;
}
table \&log_message => { before => \&open_journal, args => ['daemon.err'] },
    [ 'a message goes to the journal',    '= <27>tag: text' ],
    [ 'another facility goes to logger',  '= logger', args => ['local0.err'] ],
    [ 'without a journal logger is run',  '= logger', before => undef ];

my %stop = ( args => [qw(pg_ctl -w --timeout 2 stop)], 'main::_runas' => 0, has_sent_all_wal => 1, acts => 'end_silent_logins' );
table run_pg_ctl => \%stop,
    [ 'a stop is awaited',                '= 0',                   has_exited => [ 0, 1 ] ],
    [ 'a slow stop ends silent clients',  'end_silent_logins, = 0', has_exited => [ (0) x 51, 1 ] ],
    [ 'the wait has a deadline',          '= 1',                   has_exited => 0, acts => '' ],
    [ 'a switchover awaits only the WAL', '= 0',                   has_exited => 0, before => sub { @ARGV = 'demote' }, meta_notify_promote_uname => 'b' ];

table has_sent_all_wal => { control(1), 'data/postmaster.pid' => 9, 'proc/9/task/9/children' => 10, read_title => 'postgres: logger' },
    [ 'all WAL is sent',                '= 1' ],
    [ 'a walsender is left',            '=',   read_title => 'postgres: walsender' ],
    [ 'the checkpoint is not written',  '= 0', control(3) ];

my %start = ( args => [qw(pg_ctl)], 'data/postmaster.pid' => [ '', -3600 ], is_serving => 1, 'main::_runas' => 3 );
table start_server => { %start, waitpid => [ 0, sub { $? = 256; 77 } ] },
    [ 'a start ends when the server serves', '= 0' ],
    [ 'an old file does not count',          '= 1',    'data/postmaster.pid' => [ '', 3600 ] ],
    [ 'a child runs pg_ctl',                 'exit 3', fork => 0 ];

table run_pg_ctl => { args => [qw(pg_ctl -w promote)], 'main::_runas' => 0, control(5) },
    [ 'a promotion ends in production', '= 0', control(6) ],
    [ 'a standby that exits has failed', '= 1', acts => 'pause' ],
    [ 'a server without a PID stopped', '= 0', args => [qw(pg_ctl -w stop)] ];

sub cib { return ( './cib' => sprintf '<nodes>' . '<node uname="%s"><nvpair name="master-db" value="%s"/></node>' x 2 . '</nodes>', @_ ) }
sub streams { return ( 'main::_get_lag_scores' => list( [@_] ) ) }
table are_scores_current => { TUCHANKA_CIB => 'cib', cib( a => 1001, b => 1000 ), streams( [qw(b 1000 0/A streaming)] ), 'run/db.scores' => '' },
    [ 'unchanged scores need no process',  '= 1' ],
    [ 'PAF compares them once a minute',   '= 0', 'run/db.scores' => [ '', 60 ] ],
    [ 'the standby has another score',     '= 0', cib( a => 1001, b => -1000 ) ],
    [ 'the primary has another score',     '= 0', cib( a => 1,    b => 1000 ) ],
    [ 'the standby is disconnected',       '= 0', streams() ],
    [ 'the standby takes a base backup',   '= 0', streams( [qw(b 1000 0/A backup)] ) ],
    [ 'the file is missing',               '= 0', './cib' => undef ];
