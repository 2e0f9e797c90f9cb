use strict;
use warnings;
use Table;

subject 'agent/last_record.pl', 'LastRecord', control(5), 'data/pg_wal/000000010000000000000001' => '';

sub demote {
    LastRecord::begin_demotion();
    Table::write_file( control( 1, @_ ) );
    return LastRecord::end_demotion( 1, 'a', 'b' );
}
my $stopped = '+data/global/pg_control';
table \&demote => { control(6), tuchanka_runs => 1, start => list(), score => 0, acts => 'start() set_score()', args => [200] },
    [ 'the others are told the checkpoint', "start(*--node=b --update=7-1-200), = 1 200, $stopped" ],
    [ 'a lagging standby gets a score',     "start(*), set_score(b 1), = 1 200, $stopped", score => -5 ],
    [ 'an online checkpoint is not told',   "=, $stopped", args => [ 200, 150 ] ],
    [ 'an old checkpoint is not told',      "=, $stopped", args => [100] ],
    [ 'a crashed primary tells nothing',    "=, $stopped", tuchanka_runs => 0 ];

my @noted = ( 'last_records/db' => "7-1-150\n" );
table refusal => { query_told => '7-1-200', lacks => 1, score => 1000, acts => 'set_score()' },
    [ 'a standby without the record refuses', 'set_score(a -1), = it lacks*0/C8, +last_records/db' ],
    [ 'the note outlasts the attribute',      'set_score(a -1), = it lacks*0/96', @noted, query_told => '' ],
    [ 'a full disk keeps the earlier note',   'set_score(a -1), = it lacks*, +last_records/db.new', @noted, tuchanka_sync => 0 ],
    [ 'a standby with the record agrees',     '=, -last_records/db', @noted, lacks => 0 ],
    [ 'an administrator overrides',           '=, -last_records/db', @noted, score => 100_000 ];

table lacks => { args => ['7-1-200'], tuchanka_ask => list( [200] ), tuchanka_says => '' },
    [ 'the WAL ends before the record',   '= 1' ],
    [ 'the record was received',          '= 0', tuchanka_ask => list( [320] ) ],
    [ 'the files have the record',        '=',   tuchanka_ask => list(), tuchanka_says => 'CHECKPOINT_SHUTDOWN' ],
    [ 'the record is of another system',  '= 0', args => ['8-1-200'] ],
    [ 'the record is of an old timeline', '= 0', 'data/pg_wal/000000020000000000000001' => '' ];

table is_end_of_wal => { args => ['7-1-200'], tuchanka_ask => list( [320] ) },
    [ 'the WAL ends with the record', '= 1' ],
    [ 'the WAL is shorter',           '=',   tuchanka_ask => list( [210] ) ],
    [ 'the WAL is longer',            '=',   tuchanka_ask => list( [900] ) ],
    [ 'the timeline differs',         '= 0', args => ['7-2-200'] ],
    [ 'a promotion was refused',      '= 0', @noted ];

table query_told => {},
    [ 'the attribute has the record', '= 7-1-200',           output => 'value="7-1-200"' ],
    [ 'a child asks Pacemaker',       'exec(attrd_updater*)', fork   => 0 ];
