use strict;
use warnings;
use Table;

subject 'follow_primary.pl', 'FollowPrimary', TUCHANKA_FOLLOWING => 'run/', acts => 'Server::fetch_rows';

my $file = 'run/db.primary.conf';
sub action { return ( args => [ $_[0], a => '192.0.2.1', b => '192.0.2.2' ] ) }
my %node = ( 'data/postgresql.conf' => "primary_conninfo = 'host=x port=1'\n", $file => [ 'old', 60 ], output => 'running on: b Promoted' );
table follow => { %node, action('recurring monitor') },
    [ 'a monitor follows the primary',      "Server::fetch_rows, =, +$file" ],
    [ 'a monitor does not ask too often',   '=',           $file => 'old' ],
    [ 'a primary follows no one',           '=',           meta_role => 'Promoted' ],
    [ 'a node does not follow itself',      '=',           output => 'running on: a Promoted' ],
    [ 'a stop forgets the primary',         "= 1, -$file", action('stop') ],
    [ 'a start without a primary does too', "= 1, -$file", action('start') ],
    [ 'a start follows the notified node',  "= 1, +$file", action('start'), meta_notify_master_uname => 'b' ];
