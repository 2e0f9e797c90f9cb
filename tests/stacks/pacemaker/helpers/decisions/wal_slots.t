use strict;
use warnings;
use Table;

subject 'agent/wal_slots.pl', 'WalSlots';

table keep_aside => { args => [ 'run/s', undef, 'b:x' ], 'run/s' => [ '', 60 ], fork => 0, acts => 'keep()' },
    [ 'a child keeps the slots',       'keep(b x), exec(true)' ],
    [ 'the monitor does not wait',     '=',          fork => 77 ],
    [ 'a recent run is not repeated',  '=',          'run/s' => '' ],
    [ 'two runs do not overlap',       'exec(true)', flock => 0 ];

table keep => { args => [ b => 'x' ], tuchanka_ask => 1, acts => 'tuchanka_ask()', as_on_primary => list() },
    [ 'a primary advances the slots',       '*drop*, *create*, *advance*copy_on_b*, =' ],
    [ 'a disconnected standby moves none',  '*drop*, *create*, =', 'data/standby.signal' => '' ];

table as_on_primary => { args => [ list( ['host=x'] ), 'b', 'c' ] },
    [ 'one slot follows the replay',        '= *copy_on_b*replay_lsn*', args => [ list( ['host=x'] ), 'b' ] ],
    [ 'other slots follow the primary',     '= *copy_on_b*replay_lsn*copy_on_c*0/A*', output => "||\nphysical|0/A|1\n" ],
    [ 'without an answer no slot moves',    '=' ];
