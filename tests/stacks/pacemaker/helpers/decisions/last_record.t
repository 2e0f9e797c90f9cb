use strict;
use warnings;
use Table;

subject 'last_record.pl', 'LastRecord', control(5), 'data/pg_wal/000000010000000000000001' => '';

sub demote {
    LastRecord::begin_demotion();
    Table::write_file( control( 1, @_ ) );
    return LastRecord::end_demotion( 1, 'a', 'b' );
}
my $stopped = '+data/global/pg_control';
table \&demote => { control(6), 'Server::find_postmaster' => 1, start_program => list(), read_score => 0, acts => 'start_program() set_score()', args => [200] },
    [ 'the others are told the checkpoint', "start_program(*--node=b --update=7-1-200), = 1 200, $stopped" ],
    [ 'a lagging standby gets a score',     "start_program(*), set_score(b 1), = 1 200, $stopped", read_score => -5 ],
    [ 'an online checkpoint is not told',   "=, $stopped", args => [ 200, 150 ] ],
    [ 'an old checkpoint is not told',      "=, $stopped", args => [100] ],
    [ 'a crashed primary tells nothing',    "=, $stopped", 'Server::find_postmaster' => 0 ];

my @noted = ( 'last_records/db' => "7-1-150\n" );
table check_promotion => { query_announced_record => '7-1-200', is_missing => 1, read_score => 1000, acts => 'set_score()' },
    [ 'a standby without the record refuses', 'set_score(a -1), = it lacks*0/C8, +last_records/db' ],
    [ 'the note outlasts the attribute',      'set_score(a -1), = it lacks*0/96', @noted, query_announced_record => '' ],
    [ 'a full disk keeps the earlier note',   'set_score(a -1), = it lacks*, +last_records/db.new', @noted, 'Server::sync_file' => 0 ],
    [ 'a standby with the record agrees',     '=, -last_records/db', @noted, is_missing => 0 ],
    [ 'no answer is no consent',              '= Pacemaker does not say*', query_announced_record => sub { undef } ],
    [ 'an administrator overrides',           '=, -last_records/db', @noted, read_score => 100_000 ];

$INC{'received_wal.pl'} = 1;
table check_replay => { 'ReceivedWal::find_damage' => list( 16, 32 ), read_score => 1000, acts => 'set_score()' },
    [ 'damage is refused',                    'set_score(a -1), = its WAL is damaged at 0/10*0/20, +last_records/db' ],
    [ 'unless an administrator accepts it',   '=', read_score => 100_000 ],
    [ 'intact WAL is promoted',               '=', 'ReceivedWal::find_damage' => list() ];

table is_missing => { args => ['7-1-200'], 'Server::fetch_rows' => list( [200] ), 'Server::run_command' => '' },
    [ 'the WAL ends before the record',   '= 1' ],
    [ 'the record was received',          '= 0', 'Server::fetch_rows' => list( [320] ) ],
    [ 'the files have the record',        '=',   'Server::fetch_rows' => list(), 'Server::run_command' => 'lsn: 0/C8, CHECKPOINT_SHUTDOWN redo' ],
    [ 'another checkpoint does not count', '= 1', 'Server::run_command' => 'lsn: 0/A0, CHECKPOINT_SHUTDOWN redo' ],
    [ 'the record is of another system',  '= 0', args => ['8-1-200'] ],
    [ 'the record is of an old timeline', '= 0', 'data/pg_wal/000000020000000000000001' => '' ];

table is_end_of_wal => { args => ['7-1-200'], 'Server::fetch_rows' => list( [320] ) },
    [ 'the WAL ends with the record', '= 1' ],
    [ 'the WAL is shorter',           '=',   'Server::fetch_rows' => list( [210] ) ],
    [ 'the WAL is longer',            '=',   'Server::fetch_rows' => list( [900] ) ],
    [ 'the timeline differs',         '= 0', args => ['7-2-200'] ],
    [ 'a promotion was refused',      '= 0', @noted ];

table query_announced_record => {},
    [ 'the attribute has the record', '= 7-1-200',           output => 'value="7-1-200"' ],
    [ 'a child asks Pacemaker',       'exec(attrd_updater*)', fork   => 0 ];
