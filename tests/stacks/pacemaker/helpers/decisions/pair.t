use strict;
use warnings;
use Table;

subject 'pair.pl', 'Pair', acts => 'set_score()', 'LastRecord::has_refused' => 0, read_score => 0;

table allow_promotion => {},
    [ 'the keeper agrees',             '= 1',                                                         ask => [ '', 'yes' ] ],
    [ 'the keeper refuses',            'set_score(a -1), exit 1, says *may lack*',        ask => [ 'no', 'yes' ] ],
    [ 'the keeper is silent',          'set_score(a -1), exit 1, says *does not answer',  ask => '' ];

table offer_standby => { ask => 'yes' },
    [ 'a complete copy gets a score',    'set_score(a 1), =' ],
    [ 'the sole copy gets the highest',  'set_score(a 1001), =', ask => 'sole' ],
    [ 'another copy gets none',          '=', ask => 'no' ],
    [ 'a silent keeper gives none',      '=', ask => '' ],
    [ 'a higher score stays',            '=', read_score => 1000 ],
    [ 'a refusal stays',                 '=', 'LastRecord::has_refused' => 1 ];

table note_demotion => { acts => 'ask()', 'pair_kept/db.sole' => '', args => [ 1, 200 ] },
    [ 'the sole copy reports its shutdown checkpoint', 'ask(db demoted 1 200 3), =' ],
    [ 'a crash is not reported',                       '= 0', args => [] ],
    [ 'another copy reports no demotion',              '=',   'pair_kept/db.sole' => undef ];

table note_stop => { acts => 'ask()' },
    [ 'the sole copy reports its stop', 'ask(db stopped 3), =', 'pair_kept/db.sole' => '' ],
    [ 'another copy reports no stop',   '=' ];

my @cold = ( 'run/start-agreed' => '', read_output => "crmd,9,1\npair-db,8,2\n" );
table offer_standby => { @cold, ask => 'yes', read_score => 0, 'LastRecord::has_refused' => 0, acts => 'set_score()' },
    [ 'the quicker node of a cold start waits', '=' ],
    [ 'until both run Pacemaker',               'set_score(a 1), =', read_output => "crmd,9,1\ncrmd,9,2\n" ],
    [ 'and only for a while',                   'set_score(a 1), =', 'run/start-agreed' => [ '', 60 ] ],
    [ 'and not with the sole copy',             'set_score(a 1001), =', ask => 'sole' ];
