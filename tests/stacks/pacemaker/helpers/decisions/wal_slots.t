use strict;
use warnings;
use Table;

subject 'wal_slots.pl', 'WalSlots';

table maintain_in_background => { args => [ undef, b => 'x' ], 'run/db.slots' => [ '', 60 ], fork => 0, acts => 'maintain_slots()' },
    [ 'a child keeps the slots',       'maintain_slots(b x), exit 0' ],
    [ 'the monitor does not wait',     '=',          fork => 77 ],
    [ 'a recent run is not repeated',  '=',          'run/db.slots' => '' ],
    [ 'two runs do not overlap',       'exit 0', flock => 0 ];

table maintain_slots => { args => [ b => 'x' ], 'Server::fetch_rows' => 1, acts => 'Server::fetch_rows()', list_standby_targets => list() },
    [ 'a primary advances the slots',       '*drop*, *create*, *advance*copy_on_b*, =' ],
    [ 'a disconnected standby moves none',  '*drop*, *create*, =', 'data/standby.signal' => '' ];

table list_standby_targets => { 'Server::fetch_rows' => list( ['host=x'] ), args => [ 'b', 'c' ] },
    [ 'one slot follows the replay',        '= *copy_on_b*replay_lsn*', args => ['b'] ],
    [ 'other slots follow the primary',     '= *copy_on_b*replay_lsn*copy_on_c*0/A*', output => "||\nphysical|0/A|1\n" ],
    [ 'without an answer no slot moves',    '=' ];

sub shows { return ( 'Server::fetch_rows' => list( [ 'host=b', @_ ] ) ) }
table follow_checkpoints => { args => ['b'], read_primarys_slots => list('0/50'), acts => 'read_primarys_slots Server::fetch_rows' },
    [ 'little WAL needs no login at the primary', '*fetch_rows, =', shows( 'f', 'f' ) ],
    [ "much WAL follows the primary's slot",      '*fetch_rows, read_primarys_slots, *fetch_rows, =', shows( 'f', 't' ) ],
    [ 'but not without an answer',                '*fetch_rows, read_primarys_slots, =', shows( 'f', 't' ), read_primarys_slots => list() ],
    [ 'nor if the primary is one of several',     '*fetch_rows, =', shows( 'f', 't' ), args => [qw(b c)] ],
    [ 'a new timeline gets a restartpoint',       '*fetch_rows, *fetch_rows, =', shows( 't', 'f' ) ];

my $SEGMENT = '000000020000000100000003';
table locate_unarchived => { args => ['b'], find_newest_timeline => 2, read_file => "2\n" },
    [ 'archived WAL is not retained',       '= NULL',  "data/pg_wal/archive_status/$SEGMENT.done"  => '' ],
    [ 'waiting WAL is retained',            '= *1/6*', "data/pg_wal/archive_status/$SEGMENT.ready" => '', "data/pg_wal/$SEGMENT" => 'ab' ],
    [ 'a new primary waits for the keeper', '= *0/0*', read_file => "1\n" ],
    [ 'a standby waits for the primary',    '= *0/0*', 'data/standby.signal' => '' ];
