use strict;
use warnings;
use Table;

subject 'election.pl', 'Election', meta_notify_promote_uname => 'a', meta_notify_unpromoted_uname => 'a b c', meta_notify_promoted_uname => 'd',
    meta_notify_stop_uname => 'd';

table list_rivals => {},
    [ 'a lost primary is not asked',        '= b c' ],
    [ 'a demoted primary is asked',         '= b c d', meta_notify_stop_uname     => ' ' ],
    [ 'and so is a restarted primary',      '= b c d', meta_notify_start_uname    => 'd' ],
    [ 'a recovery in place asks no copy',   '=',       meta_notify_promoted_uname => 'a' ],
    [ 'Pacemaker 2.0 has other names',      '= e',     meta_notify_unpromoted_uname => undef, meta_notify_slave_uname => 'a e' ];

my $loses = 'set_score(a 1), set_score(c 1000), = c has more WAL; up to';
table check_promotion => { find_position => list( 2, 16 ), acts => 'set_score()' },
    [ 'a call by hand is refused',          '= only Pacemaker*',          meta_notify_promote_uname => undef ],
    [ 'a tie keeps the candidate',          '=',                          read_attribute => '2#16' ],
    [ 'the best of the others wins',        "$loses 0/64 on timeline 2",  read_attribute => [ '2#17', '2#100' ] ],
    [ 'the timeline counts first',          "$loses 0/1 on timeline 10",  read_attribute => [ '1#99', '10#1' ] ],
    [ 'a late position is awaited',         '=',                          read_attribute => [ undef, '', '2#16' ] ],
    [ 'no position means unknown',          '= c may have more WAL*',     read_attribute => [ '2#16', '' ] ],
    [ 'and so for the candidate',           '= *is unknown',              find_position  => list() ],
    [ 'the only copy needs no position',    '=',                          find_position  => list(), meta_notify_unpromoted_uname => 'a' ];

table check_promotion => { args => ['rule'], find_position => list( 2, 16 ), read_attribute => '2#17', acts => 'set_score() FailoverQuorum::check_election()' },
    [ 'a refusal passes no score on',       'FailoverQuorum::check_election(rule * a b c), = too few', 'FailoverQuorum::check_election' => 'too few' ],
    [ 'a silent copy counts as missing',    'FailoverQuorum::check_election(rule * a b), =', read_attribute => [ '2#16', '' ] ],
    [ 'the only copy is checked, too',      'FailoverQuorum::check_election(rule * a), =', meta_notify_unpromoted_uname => 'a' ],
    [ 'a recovery in place is not',         '=', meta_notify_promoted_uname => 'a' ],
    [ 'an unknown position withdraws',      'set_score(a -1), = *is unknown', find_position => list() ];

table publish_position => { meta_on_node => 'b', find_position => list( 2, 16 ), acts => 'system() pause' },
    [ 'the new value is awaited',           'system(*--name=lsn_location-db --node=b --update=2#16), pause, = 0', read_attribute => [ '1#9', '2#16' ] ],
    [ 'an old value is withdrawn',          'system(*--delete), = 1, says *unknown', find_position => list(), read_attribute => '' ],
    [ 'a recovery needs no position',       '= 0', meta_notify_promoted_uname => 'a' ];

table clear_position => { acts => 'system()' },
    [ 'a position is deleted',              'system(*--delete), = 0', read_attribute => '1#9' ],
    [ 'no position needs no process',       '=',                      read_attribute => '' ];

sub has { return ( 'Server::fetch_rows' => list( @_ ? [@_] : () ) ) }
sub reads { return ( 'Server::run_command' => "read_wal: $_[0]\n" ) }
table find_position => { control( 5, 40 ), 'data/pg_wal/000000020000000000000004' => '', reads('end 0/28 0/40'), acts => 'Server::run_command' },
    [ 'received WAL counts',                  '= 2 60', has( 60, 50 ) ],
    [ 'and so does WAL from the archive',     '= 2 50', has( 48, 50 ) ],
    [ 'and WAL that is still to be replayed', '*, = 2 64', has( '', 50 ) ],
    [ 'WAL after a hole does not count',      '*, = 2 64', has(), reads('broken 0/28 0/40 0/80') ],
    [ 'a new timeline may have no WAL yet',   '*, = 2 50', has( '', 50 ), reads('empty') ],
    [ 'unread WAL is unknown',                '*, =', has(), reads('broken 0/0 0/28 0/80') ],
    [ 'even if some of it has been replayed', '*, =', has( '', 50 ), reads('unknown an error at 0/40') ],
    [ 'a rival needs the shutdown checkpoint', '= 1 41', control( 1, 40 ) ];
