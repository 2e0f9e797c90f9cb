use strict;
use warnings;
use Table;

subject 'received_wal.pl', 'ReceivedWal';

# The server has received WAL up to 900. Its startup process has a wait event, and has replayed up to successive positions.
sub replays {
    my ( $event, @positions ) = @_;
    return 'Server::fetch_rows' => sub {
        return [ $event, 1 ] if $_[0] =~ /wait_event/;
        @positions = 900 if $_[0] =~ /resume/;
        return [ 900, @positions > 1 ? shift @positions : @positions ];
    };
}
table find_damage => { is_intact => 0, acts => 'is_intact' },
    [ 'replayed WAL is not read',              '=', replays( '', 900 ) ],
    [ 'nor is WAL that is being replayed',     '=', replays( '', 100, 500, 900 ) ],
    [ 'intact WAL is left to the promotion',   'is_intact, =', replays( '', 100 ), is_intact => 1 ],
    [ 'a paused replay is resumed',            'is_intact, =', replays( 'RecoveryPause', 100 ) ],
    [ 'a delay is left to the promotion',      'is_intact, =', replays( 'RecoveryApplyDelay', 100 ) ],
    [ 'a slow record is no damage',            'is_intact, =', replays( 'DataFileRead', (100) x 900, 900 ) ],
    [ 'a failed reading is repeated',          '=', replays( 'RecoveryWalStream', 100 ), is_intact => [ 0, 0, 1 ], acts => '' ],
    [ 'the archive may repair the damage',     '=', replays( 'RecoveryWalStream', (100) x 90, 900 ), acts => '' ],
    [ 'a replay that asks for its own WAL',    '= 100 900', replays( 'RecoveryWalStream', 100 ), acts => '' ],
    [ 'a standby without a stream is skipped', '=', 'Server::fetch_rows' => list( [ '', 100 ] ) ],
    [ 'and so is one without logins',          '=', 'Server::fetch_rows' => list() ];
