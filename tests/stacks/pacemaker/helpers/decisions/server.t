use strict;
use warnings;
use Table;

subject 'server.pl', 'Server', log_warning => undef;

my $auto = 'data/postgresql.auto.conf';
sub messages { return ( read_bytes => [ ( map { ( pack( 'a N', $_, 3 + length ), substr $_, 1 ) } @_ ), undef ] ) }
sub read_answer { my $rows = Server::read_rows( undef, \my $code ); return $rows ? 'rows' : 'none', $code }
table \&read_answer => {},
    [ 'an error has its code',             '= none 53300', messages( "ESFATAL\0C53300\0", 'ZI' ) ],
    [ 'a notice is no error',              '= rows',       messages( "NC01000\0",         'ZI' ) ];

sub listen_as_server {
    socket our $server, 1, 1, 0 or die "socket: $!";
    return bind( $server, Common::pack_address('run/.s.PGSQL.5432') ) && listen $server, 5;
}
sub query { return Server::run_query( 'SELECT', [] ) }
sub refused { my ($code) = @_; return ( read_rows => [ sub { ${ $_[1] } = $code; undef }, list( [] ) ] ) }
table \&query => { before => \&listen_as_server, OCF_RESKEY_pghost => '/proc/self/cwd/run', read_rows => list( [] ) },
    [ 'a result without rows is an answer',    '= 1' ],
    [ 'a full server is asked as a standby',   '= 1', refused('53300') ],
    [ 'another refusal is final',              '= 0', refused('28000') ],
    [ 'no server listens',                     '= 0', before => undef ],
    [ 'the user does not exist',               '= 0', OCF_RESKEY_system_user => 'no such user' ];

sub query_twice { listen_as_server(); Server::keep_session() if @_; return query(), query() }
table \&query_twice => { OCF_RESKEY_pghost => '/proc/self/cwd/run', read_rows => list( [] ), acts => 'read_rows', args => ['keeps'] },
    [ 'a monitor logs in once',                'read_rows, ' x 3 . '= 1 1' ],
    [ 'an error ends its session',             'read_rows, ' x 4 . '= 0 1', read_rows => [ list( [] ), undef, list( [] ) ] ],
    [ 'another action logs in for each query', 'read_rows, ' x 4 . '= 1 1', args => [] ];

sub make_folder { chmod 0700, 'run'; Server::make_run_directories(); return sprintf '%o', ( stat $ENV{OCF_RESKEY_pghost} )[2] & 0777 }
table \&make_folder => { HA_RSCTMP => 'run' },
    [ 'a missing socket directory is made', '= 775', OCF_RESKEY_pghost => 'gone' ],
    [ 'an existing one is not changed',     '= 700' ];

table ask => { args => ['SELECT'], run_query => 0, acts => 'run_program' },
    [ 'a login needs no psql',              '= ARRAY*',              run_query   => 1 ],
    [ 'psql may know a password',           'run_program, = ARRAY*', run_program => "<\nb\tstreaming\n>\n" ],
    [ 'an error is not an empty result',    'run_program, =',        run_program => "<\nERROR: no\n" ];

my @lost = messages('EMcould not open "/PostgreSQL.0"');
sub answers { my ($value) = @_; return ( run_query => sub { push @{ $_[1] }, [$value] } ) }
my %refusing = ( run_query => sub { Server::read_rows() }, messages('EMno entry'), find_postmaster => 9, 'run/.s.PGSQL.5432' => '' );
table find_status => { %refusing, args => [1], control(6), OCF_RESKEY_pghost => '/proc/self/cwd/run', run_program => 'rejecting connections' },
    [ 'a primary says so',                  '= 8', answers('f'), control(5) ],
    [ 'a standby says so',                  '= 0', answers('t') ],
    [ 'the files show a primary',           '= 8' ],
    [ 'the files show a standby',           '= 0', control(5) ],
    [ 'a crashed primary starts as a standby', '= 0', 'data/standby.signal' => '', is_serving => 0 ],
    [ 'a running primary ignores the signal',  '= 8', 'data/standby.signal' => '', is_serving => 1 ],
    [ 'a silent server has failed',         '= 1, says *not answer', run_program => 'no response' ],
    [ 'a removed socket is no failure',     '= 8', run_program => 'no response', 'run/.s.PGSQL.5432' => undef ],
    [ 'lost shared memory is a failure',    '= 1', @lost ],
    [ 'but only for a recurring monitor',   '= 8', @lost, args => [0] ];

table remove_foreign_conninfo => { args => [qw(a vip)] },
    [ 'a way to another host is removed',  "=, +$auto", $auto => "primary_conninfo = 'host=b application_name=a'\n" ],
    [ 'the way to the VIP stays',          '=',         $auto => "primary_conninfo = 'host=vip application_name=a'\n" ];

table find_status => { args => [1], run_query => 0, control(6) },
    [ 'a probe finds a crashed server stopped', '= 7', args => [0] ],
    [ 'a crashed primary has failed',           '= 9, says *crashed' ],
    [ 'a crashed standby has failed',           '= 1, says *crashed', control(5) ],
    [ 'a clean stop is no failure',             '= 7', control(2) ],
    [ 'a base backup has never run',            '= 7', 'data/backup_label' => '' ],
    [ 'lost data is a hard error',              '= 2, says *pg_control', 'data/global/pg_control' => undef ];

table mark_standby => {},
    [ 'a standby is marked',                '= *, +data/tuchanka.standby', 'data/standby.signal' => '' ],
    [ 'a primary is not',                   '=' ];
table permit_archiving => { 'data/tuchanka.standby' => '' },
    [ 'a promotion gives the permit', '= 1, +data/tuchanka.archive-permit*, -data/tuchanka.standby', 'data/pg_wal/000000020000000000000003' => '' ],
    [ 'an unknown timeline gets none', '=', find_newest_timeline => 0 ];

table run_as_owner => { args => [ sub { $> } ], OCF_RESKEY_system_user => 'nobody' },
    [ 'root acts as the user of the server', '= ' . ( $> || getpwnam 'nobody' ) ];

sub sync_file { open my $file, '>', $_[0] or die "$_[0]: $!"; print {$file} 'x'; my $done = Server::sync_file( $file, 'run' ); close $file; return $done }
table \&sync_file => {}, [ 'a file is synced', '= 1, +run/x', args => ['run/x'] ], [ 'a full disk is a failure', '= 0', args => ['/dev/full'] ];

table is_second_primary => { control(6), fetch_rows => list( [ 2, 'host=vip' ] ), is_local_address => 0, output => "7|1|0/A|\noff\n" },
    [ 'a second primary is a stray',        '= 1' ],
    [ 'the promoted copy is none',          '= 0', meta_role => 'Promoted' ],
    [ 'the holder of the VIP is none',      '= 0', is_local_address => 1 ],
    [ 'also if it names its peer',          '= 0', args => ['own'], is_local_address => sub { $_[0] eq 'host=own' ? 1 : 0 } ],
    [ 'the only primary is none',           '= 0', output => 'Connection refused' ],
    [ 'nor is a primary beside a standby',  '= 0', output => "7|1|0/A|\non\n" ],
    [ 'no answer means unknown',            '=',   output => 'timeout expired' ];

my $any = 'proc/sys/net/ipv4/ip_nonlocal_bind';
table is_local_address => { args => ['host=127.0.0.1'], 'proc/net/fib_trie' => '' },
    [ 'an address that can be bound is local',   '= 1', $any => 0 ],
    [ 'unless every address can be bound',       '= 0', $any => 1 ];

table note_successors => { 'run/db.successors' => 'old' },
    [ 'streaming standbys are noted',       '= 1, +run/db.successors', fetch_rows => list( ['b'], ['asked'] ) ],
    [ 'no standby is no successor',         '= 1, -run/db.successors', fetch_rows => list( ['asked'] ) ],
    [ 'no answer changes nothing',          '=',                       fetch_rows => list() ];

sub replace_with_mode { umask 027; Common::replace_file( 'run/x', '', @_ ); return sprintf '%o', ( stat 'run/x' )[2] & 0777 }
table \&replace_with_mode => {}, [ 'the umask applies', '= 640, +run/x' ], [ 'a mode overrides it', '= 644, +run/x', args => [0644] ];
