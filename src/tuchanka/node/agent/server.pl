# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# The server behind an action of ocf:tuchanka:pgsqlms: what it is asked, what its answer means, and what it is given time for.
#
# - A server that answers is alive, whatever it answers: "too many clients", "who are you?" or "I am starting up". What it is
#   then follows from its files. PAF would call the first two a failure, and wait for the third until Pacemaker's timeout.
# - A server without processes is stopped, however it ended. PAF would refuse to stop and to start one that has crashed.
# - An action that has much to do goes on as long as the server gets on with it, and is given up when nothing has moved for
#   a while ("tuchanka_see_through").
# - What holds up a promotion or a stop without need is ended: queries that keep the log from being replayed, and clients that
#   stream the log and never confirm its end.
#
# What is called here without a definition is PAF's.
use strict;
use warnings;
use Cwd ();

$ENV{LC_ALL} = 'C';    # what PostgreSQL's programs say is read here, before PAF itself asks for that

# What the module Socket would say on Linux; to load it takes longer than a question does.
my ( $AF_UNIX, $AF_INET, $SOCK_STREAM, $SOCK_DGRAM, $SOL_SOCKET, $SO_RCVTIMEO, $SO_SNDTIMEO ) = ( 1, 2, 1, 2, 1, 20, 21 );
my ( $OK, $FAILED, $NOT_RUNNING, $FAILED_PRIMARY ) = ( 0, 1, 7, 9 );    # OCF_ReturnCodes.pm
my ( $TOO_MANY, $NO_DATABASE ) = ( '53300', '3D000' );    # too_many_connections, invalid_catalog_name
my $tuchanka_lost;         # the server refused a login because its own shared memory is gone
my $ASK_S    = 2;          # beside an action a server that doesn't answer is asked again later
my $SPARE_S  = 3;          # of a timeout, to kill a server

# --- Asking

# Asks the server by its own protocol, on its socket, as its user; the rows are those that PAF makes of psql's. Where all
# connections are taken it comes as a standby would: those have places of their own (max_wal_senders). The database postgres
# may have been dropped.
sub tuchanka_query {
    my ( $folder, $port, $user, $query, $rows, $patience_s ) = @_;
    my ( $uid, $own ) = ( scalar getpwnam($user), $> );
    return 0 if !defined $uid || !defined $query || !ref $rows || $folder !~ m{^/};
    local $SIG{PIPE} = 'IGNORE';
    my @as_standby = ( replication => 'database', application_name => 'resource-agent' );
    for my $as ( ['postgres'], [ 'postgres', @as_standby ], ['template1'] ) {
        socket( my $server, $AF_UNIX, $SOCK_STREAM, 0 ) or return 0;
        my $limit = pack 'l! l!', $patience_s // 0, 0;
        setsockopt $server, $SOL_SOCKET, $_, $limit for $SO_RCVTIMEO, $SO_SNDTIMEO;
        $> = $uid;
        my $connected = $> == $uid && connect $server, tuchanka_address("$folder/.s.PGSQL.$port");
        $> = $own;
        return 0 if !$connected;
        my $hello = pack( 'N', 196_608 ) . join "\0", user => $user, database => @{$as}, '', '';
        syswrite $server, pack( 'N', 4 + length $hello ) . $hello;
        my $refusal = '';
        if ( !defined tuchanka_answer( $server, \$refusal ) ) {
            next if $refusal eq $TOO_MANY || $refusal eq $NO_DATABASE;
            return 0;
        }
        my $ask = "$query\0";
        syswrite $server, 'Q' . pack( 'N', 4 + length $ask ) . $ask;
        my $found = tuchanka_answer($server) // return 0;
        syswrite $server, 'X' . pack 'N', 4;
        push @{$rows}, grep { "@$_" ne '' } @{$found} if @{$found};
        return 1;
    }
    return 0;
}

# The rows up to the server's being ready for a query; undef where it wants to know more, reports an error (its code is
# noted then) or goes.
sub tuchanka_answer {
    my ( $server, $refusal ) = @_;
    my @rows;
    while ( defined( my $head = tuchanka_read( $server, 5 ) ) ) {
        my ( $kind, $length ) = unpack 'a N', $head;
        my $body = tuchanka_read( $server, $length - 4 ) // return;
        return \@rows if $kind eq 'Z';
        ${$refusal} = $1 if $kind eq 'E' && $body =~ /(?:^|\0)C([0-9A-Z]{5})\0/;
        $tuchanka_lost = 1 if $kind eq 'E' && $body =~ m{"(/PostgreSQL\.\d+)"} && !-e "/dev/shm$1";
        return if $kind eq 'E' || $kind eq 'R' && unpack( 'N', $body ) != 0;
        next if $kind ne 'D';
        my ( $count, $rest, @row ) = ( unpack( 'n', $body ), substr $body, 2 );
        for ( 1 .. $count ) {
            my $size = unpack 'l>', $rest;
            push @row, $size < 0 ? '' : substr $rest, 4, $size;
            $rest = substr $rest, 4 + ( $size < 0 ? 0 : $size );
        }
        push @rows, \@row;
    }
    return;
}

sub tuchanka_read {
    my ( $server, $length ) = @_;
    my $read = '';
    while ( length $read < $length ) {
        sysread $server, $read, $length - length $read, length $read or return;
    }
    return $read;
}

sub tuchanka_address { return pack 'S a*', $AF_UNIX, "$_[0]\0" }

# --- What an answer means

# As pg_isready(1): 0 it lives, 2 it doesn't. One that is starting, or stopping, is alive. Who promotes it waits until it
# replays log as a standby does: it needs no login for that, and may reject logins before a transaction of its lost primary
# has ended ("Hot Standby", "Administrator's Overview"). So is one whose socket was removed: its clients come over
# the network.
sub tuchanka_ready {
    my ($action) = @_;
    my %server = tuchanka_server();
    while (1) {
        my $status = tuchanka_paf_ready();
        return $OK if $status == 2 && tuchanka_lacks_socket();
        return $status if $status != 1;
        return $OK     if $action ne 'promote' || tuchanka_state( $server{data} ) == 5;
        select undef, undef, undef, 0.1;
    }
}

sub tuchanka_lacks_socket {
    my %server = tuchanka_server();
    my ( $folder, $port ) = @{ $server{at} };
    return !-e "$folder/.s.PGSQL.$port" && tuchanka_runs( $server{data} );
}

# Jobs that clean /run take the folder of the socket, too, and without it no server starts; and the one in which PAF writes
# its questions for psql(1), without which it takes a server that refuses the agent for a failure.
sub tuchanka_make_socket_folder {
    my %server = tuchanka_server();
    mkdir $ENV{HA_RSCTMP} // '/run/resource-agents', 0755;
    my ( $folder, undef, $user ) = @{ $server{at} };
    return if -e $folder || !mkdir $folder;
    my ( undef, undef, $uid, $gid ) = getpwnam $user;
    chown $uid, $gid, $folder;
    return chmod 02775, $folder;    # as Debian's tmpfiles.d has it
}

# In place of the answer to whether it is in recovery: 't' or 'f', by its files. One whose shared memory was removed
# rejects all connections, and has to be started again: first aid does that when the monitor begins anew.
sub tuchanka_role {
    my ( $data, $rows ) = @_;
    if ( $ENV{OCF_RESKEY_CRM_meta_interval} ) {
        my %server = tuchanka_server();
        tuchanka_ask( \%server, 'SELECT 1' );
        return $ENV{TUCHANKA_LOST} = $FAILED if $tuchanka_lost;
    }
    @{$rows} = ( [ -e "$data/standby.signal" || tuchanka_state($data) == 5 ? 't' : 'f' ] );
    return $OK;
}

# Who rebuilds a standby with "pg_basebackup -R" leaves a way to that day's primary, which is copied to others later, and wins
# over postgresql.conf. A node follows the primary's address, under its own name; a slot of that day is on no other node.
sub tuchanka_follow_address {
    my ( $node, $address ) = @_;
    my %server = tuchanka_server();
    my $name   = "$server{data}/postgresql.auto.conf";
    my $file   = tuchanka_open( '<', $name ) or return;
    my @lines = readline $file;
    my ($way) = map { /^\s*primary_conninfo\s*=?(.*)/i ? $1 : () } reverse @lines;
    return if !defined $way || $way =~ /\bapplication_name=['\\]*\Q$node\E\b/ && $way =~ /\bhost=['\\]*\Q$address\E\b/;
    tuchanka_as_user( sub { unlink "$name.new" } );
    my $new = tuchanka_open( '>', "$name.new" ) or return;
    chmod 0600, $new;
    print {$new} grep { !/^\s*primary_(?:conninfo|slot_name)\b/i } @lines;
    tuchanka_sync($new) and tuchanka_as_user( sub { rename "$name.new", $name } ) or return;
    return tuchanka_warn("primary_conninfo of $name is taken away: it leads past the address that follows the primary");
}

# Whether the process that postmaster.pid names is the server's: after a crash it may be another's, or a dead one's.
sub tuchanka_runs {
    my ($data) = @_;
    open my $file, '<', "$data/postmaster.pid" or return 0;
    my ($pid) = ( readline($file) // '' ) =~ /^(\d+)/;
    return $pid && ( readlink("/proc/$pid/cwd") // '' ) eq tuchanka_resolved($data);
}

# What an action takes a server for that has no postmaster; undef leaves it to PAF. A crash is the recurring monitor's matter.
sub tuchanka_ended {
    my ( $data, $action ) = @_;
    if ( $action ne 'monitor' || !( $ENV{OCF_RESKEY_CRM_meta_interval} // 0 ) ) {

        # Its file would keep it from being started while any process of its user has that number: another instance, say.
        my $file = "$data/postmaster.pid";
        my %server = tuchanka_server();
        my $lock   = "$server{at}[0]/.s.PGSQL.$server{at}[1].lock";
        tuchanka_as_user( sub { unlink $file, $lock } )
          if -e $file && $action =~ /^(?:start|demote)$/ && !tuchanka_processes($data);
        return $NOT_RUNNING;
    }
    my $state = tuchanka_state($data);
    return if $state !~ /^[034]$/ || -e "$data/backup_label";    # PAF would wait for an end of "in crash recovery"
    return -e "$data/standby.signal" ? $FAILED : $FAILED_PRIMARY;
}

# What a standby has, for an election. PAF has it write all its pages first, so that the control file tells the newest timeline:
# that takes a busy one longer than the notification may. Its log's files tell it, too.
sub tuchanka_position {
    my ( $data, $control ) = @_;
    opendir my $log, "$data/pg_wal";
    my ($newest) = sort { $b cmp $a } map { /^([0-9A-F]{8})[0-9A-F]{16}$/ ? $1 : () } $log ? readdir $log : ();
    $control->{tl} = hex $newest if defined $newest && hex $newest > $control->{tl};
    return _get_last_received_lsn('in decimal') // tuchanka_end_of_log( $data, $control );
}

# Where the log on the disk ends, in bytes, for a standby that refuses the agent's login: pg_waldump(1) reads it to there, and
# says where it found no more. The last checkpoint may be older than the timeline, whose first file begins with what it took over.
sub tuchanka_end_of_log {
    my ( $data, $control ) = @_;
    my ($first) = sort glob sprintf "$data/pg_wal/%08X%s", $control->{tl}, '[0-9A-F]' x 16;
    my ( $log, $number ) = map { hex } ( $first // '' ) =~ /(.{8})(.{8})$/ or return;
    my @begin = ( $log, $number * -s $first );
    my @redo  = map { hex } split m{/}, $control->{redo};
    @begin = @redo if $redo[0] > $begin[0] || $redo[0] == $begin[0] && $redo[1] > $begin[1];
    my @log = ( '--path', "$data/pg_wal", '--timeline', $control->{tl}, '--start', sprintf( '%X/%X', @begin ), '--quiet' );
    my ($end) = tuchanka_says( 5, 'pg_waldump', @log ) =~ m{.* (?:at|after) ([0-9A-F]+/[0-9A-F]+)}s or return;
    my ( $high, $low ) = map { hex } split m{/}, $end;
    return $high << 32 | $low;
}

# What one of PostgreSQL's programs writes within so many seconds.
sub tuchanka_says {
    my ( $seconds, $name, @words ) = @_;
    my $program = ( $ENV{OCF_RESKEY_bindir} || '/usr/bin' ) . "/$name";
    open my $said, '-|', 'sh', '-c', "exec timeout --signal=KILL $seconds \"\$\@\" 2>&1", 'sh', $program, @words or return '';
    return join '', readline $said;
}

# The third field of the control file (pg_control.h): 0 starting up, 1 shut down, 2 shut down in recovery, 3 shutting down,
# 4 in crash recovery, 5 in archive recovery, 6 in production.
sub tuchanka_state {
    my ($data) = @_;
    open my $file, '<:raw', "$data/global/pg_control" or return -1;
    my $read = sysread $file, my $head, 20;
    return ( $read // 0 ) == 20 ? unpack( 'x16 l', $head ) : -1;
}

# --- Time for an action

# Leaves the action to a child, and looks after the server until that has ended. Returns in the child.
#
# How long a promotion and a demotion take depends on how much log and how many pages the server has, which is unknown.
# So they have as long as it gets on with it, and end when nothing has moved for a while; Pacemaker's timeout is for an agent
# that hangs. A start that is long in recovery is left to it, so that the cluster can go on. A stop ends by killing.
# That nothing moves is counted in pauses, which a busy machine has fewer of; Pacemaker's timeout by the monotonic clock.
sub tuchanka_see_through {
    my ( $action, $still_s ) = @_;
    my $most_s = ( $ENV{OCF_RESKEY_CRM_meta_timeout} // 60_000 ) / 1000 - $SPARE_S;
    my %server = tuchanka_server();
    my %way    = ( moved => 0, work => '' );
    $way{streams} = [ tuchanka_foreign_streams( \%server ) ] if $action =~ /^(?:stop|demote)$/;
    $ENV{PGCTLTIMEOUT} = int $most_s;    # pg_ctl(1) would give a promotion up after a minute
    my $child = fork // return;
    return if !$child;
    require Time::HiRes;
    my $clock = sub { Time::HiRes::clock_gettime( Time::HiRes::CLOCK_MONOTONIC() ) };
    my ( $passed, $next, $began, $end ) = ( 0, 0.05, time, $clock->() + $most_s );
    until ( waitpid $child, 1 ) {    # WNOHANG
        select undef, undef, undef, 0.01;
        $passed += 0.01;
        next if $passed < $next;
        $next = $passed + 0.1;
        tuchanka_clear_promotion( \%server, \%way ) if $action eq 'promote' && tuchanka_replay_waits( \%server, $passed );
        tuchanka_clear_stop( \%server, \%way, $passed ) if $action =~ /^(?:stop|demote)$/;
        exit tuchanka_leave( $action, $child, 1, 'it streams, but does not accept connections yet' ) if $action eq 'start' && tuchanka_streams( \%server, $passed );
        my $still = $passed - tuchanka_moved( \%server, \%way, $passed );
        my $stuck = $still >= $still_s && $action =~ /^(?:promote|demote)$/;
        next if !$stuck && $clock->() < $end;
        my $why = $stuck ? "nothing has moved for $still_s s" : "not done after $most_s s";
        exit tuchanka_leave( $action, $child, $way{moved} && $still < 5, $why );
    }
    my $status = $? >> 8 || ( $? ? $FAILED : $OK );
    my $raised = $status && $action =~ /^(?:start|promote)$/ && tuchanka_raise_settings( \%server, $began );
    exec $^X, $0, $action if $raised && $action eq 'start';
    exec 'sh', '-c', '"$0" "$1" start && exec "$0" "$1" promote', $^X, $0 if $raised;    # a failed one isn't tried again for a minute
    exit $status;
}

# A standby with less of some settings than its primary can neither replay the log nor be promoted: it says so, and ends. With
# the primary's values it goes on. PostgreSQL names one setting at a time, the value here before the primary's.
sub tuchanka_raise_settings {
    my ( $server, $since ) = @_;
    my ($instance) = ( $ENV{OCF_RESOURCE_INSTANCE} // '' ) =~ /^([^:]+)/ or return;
    my %least;
    system 'journalctl', '--sync';    # it has just ended
    open my $log, '-|', 'journalctl', '--quiet', '--output=cat', "--since=\@$since", "--identifier=postgres-$instance" or return;
    while (<$log>) {
        $least{$1} = $3 if /\b(max_\w+) = (\d+) \D*(\d+)\D*$/ && $3 > $2;
    }
    my $file = tuchanka_open( '>>', "$server->{data}/postgresql.auto.conf" ) or return;
    for my $name ( sort keys %least ) {
        print {$file} "$name = $least{$name}\n";
        tuchanka_warn("$name is $least{$name} from now on, as on the primary: with less the log can't be replayed");
    }
    return %least && tuchanka_sync($file);
}

# Ends the action, and says how: by its log a server that is killed is as good as one that was stopped.
sub tuchanka_leave {
    my ( $action, $child, $moves, $why ) = @_;
    tuchanka_kill($child);
    if ( $action eq 'start' && $moves ) {
        tuchanka_warn("start: $why; the server recovers, and is left to that");
        return $OK;
    }
    tuchanka_warn("$action: $why");
    if ( $action =~ /^(?:stop|demote)$/ ) {
        my $gone = FirstAid::as_user( \&FirstAid::kill_all );
        return $OK if $gone && $action eq 'stop';
    }
    print STDERR "ocf-exit-reason:$why\n";
    return $FAILED;
}

# Whether a standby that is started has all of its own log, and follows its primary; asked once a second, from the third on. It
# may reject logins before a transaction of the primary has ended: Pacemaker needn't wait for that.
sub tuchanka_streams {
    my ( $server, $passed ) = @_;
    return 0 if $passed < ( $server->{asked} //= 2 ) + 1;
    $server->{asked} = $passed;
    return scalar grep { tuchanka_title( m{(\d+)$} ) =~ /: walreceiver streaming\b/ } tuchanka_processes( $server->{data} );
}

# When the server was last seen to get on with it; it is looked at once a second.
sub tuchanka_moved {
    my ( $server, $way, $passed ) = @_;
    return $way->{moved} if $passed < ( $way->{look} // 1 );
    $way->{look} = $passed + 1;
    my $work = tuchanka_work( $server->{data} );
    $way->{moved} = $passed if $way->{work} ne '' && tuchanka_has_moved( $way->{work}, $work );
    $way->{work}  = $work;
    return $way->{moved};
}

# Kills a process with its children, but no server that it has started.
sub tuchanka_kill {
    my ($pid) = @_;
    return if ( readlink("/proc/$pid/exe") // '' ) =~ m{/postgres(?: \(deleted\))?$};
    my $children = do { open my $file, '<', "/proc/$pid/task/$pid/children"; $file && readline $file };
    kill 'KILL', $pid;
    tuchanka_kill($_) for split ' ', $children // '';
    return;
}

# PAF's defaults hold where a parameter isn't set.
sub tuchanka_server {
    my %given = map { $_ => $ENV{"OCF_RESKEY_$_"} } qw(pghost pgport system_user datadir pgdata);
    return (
        data => $given{datadir} || $given{pgdata} || '/var/lib/pgsql/data',
        at   => [ $given{pghost} || '/tmp', $given{pgport} || 5432, $given{system_user} || 'postgres' ],
    );
}

# The kernel names a current directory without the links that lead to it.
sub tuchanka_resolved { return Cwd::abs_path( $_[0] ) // $_[0] }

# What is done in the server's directories is done as its user: root would follow a link there to any file.
sub tuchanka_as_user {
    my ($work) = @_;
    return $work->() if $> != 0;
    my %server = tuchanka_server();
    my ( undef, undef, $uid, $gid ) = getpwnam $server{at}[2] or return;
    local $) = "$gid $gid";
    local $> = $uid;
    return $> == $uid && $work->();
}

sub tuchanka_open {
    my ( $mode, $name ) = @_;
    return tuchanka_as_user( sub { open my $file, $mode, $name or return; return $file } );
}

# Makes an open file, and the directories that have a new entry for it, outlast a power loss. Returns whether that succeeded.
sub tuchanka_sync {
    my ( $file, @directories ) = @_;
    require IO::Handle;
    return 0 if !( $file->flush && $file->sync );
    for my $path (@directories) {
        open my $directory, '<', "$path/." or return 0;
        $directory->sync or return 0;
    }
    return 1;
}

sub tuchanka_ask {
    my ( $server, $query ) = @_;
    my @rows;
    tuchanka_query( @{ $server->{at} }, $query, \@rows, $ASK_S );
    return @rows;
}

# All processes of the server: each has the data directory as its current one.
sub tuchanka_processes {
    my $data = tuchanka_resolved(@_);
    return grep { ( readlink("$_/cwd") // '' ) eq $data } glob '/proc/[0-9]*';
}

# What the processes that an action waits for have done: bytes read and written, and time on a processor; and how many
# processes the server has.
sub tuchanka_work {
    my ($data) = @_;
    my ( $all, $bytes, $ticks ) = ( 0, 0, 0 );
    for my $process ( tuchanka_processes($data) ) {
        $all++;
        my $read = sub { open my $file, '<', "$process/$_[0]" or return ''; local $/; readline($file) // '' };
        next if $read->('cmdline') !~ /^postgres: (?:.*?: )?(?:startup|checkpointer|walsender)\b/;
        $bytes += $_ for $read->('io') =~ /^[rw]char: (\d+)/mg;
        my @stat = split ' ', $read->('stat') =~ s/.*\) //sr;
        $ticks += $stat[11] + $stat[12] if @stat > 12;
    }
    return "$all $bytes $ticks";
}

# One that only waits wakes up now and then.
sub tuchanka_has_moved {
    my ( $all, $bytes, $ticks ) = split ' ', $_[0];
    my ( $all_now, $bytes_now, $ticks_now ) = split ' ', $_[1];
    return $all != $all_now || abs( $bytes_now - $bytes ) >= 8192 || abs( $ticks_now - $ticks ) >= 3;
}

# --- A second primary

# Whether this standby was made a primary by hand while clients write elsewhere: behind the address that it followed another
# server takes writes. PAF would give it the highest score and the primary none: Pacemaker would move the primary here, and all
# that was written there since would be lost. undef: a server has that address, but didn't answer in time.
sub tuchanka_strays {
    my %server = tuchanka_server();
    return 0 if ( $ENV{OCF_RESKEY_CRM_meta_role} // '' ) =~ /^(?:Promoted|Master)$/ || tuchanka_state( $server{data} ) != 6;
    my $own    = q{('x' || substr( pg_walfile_name( pg_current_wal_lsn() ), 1, 8 ))::bit(32)::int};
    my ($told) = tuchanka_ask( \%server, "SELECT $own, current_setting( 'primary_conninfo' )" );
    my ( $timeline, $way ) = @{ $told // return };
    my $here = tuchanka_has_address($way);
    return 0 if $way eq '' || $here;
    local $ENV{PGPASSWORD} = tuchanka_take_secret( \$way );    # every user could read an argument

    # A connection to an unused address fails after 3 s.
    my @ask = ( '-XAtqw', '-d', "$way dbname=replication replication=true connect_timeout=6" );
    push @ask, map { ( '-c', $_ ) } 'IDENTIFY_SYSTEM', 'SHOW transaction_read_only';
    my $answer = tuchanka_says( 8, 'psql', @ask );
    return 0 if $answer =~ /Connection refused|No route to host|unreachable|could not translate/;
    my ( $other, $read_only ) = $answer =~ /^\d+\|(\d+)\|.*\n(\w+)$/m or return;

    # Who was promoted is on another timeline; who was started without standby.signal isn't.
    return $read_only eq 'off' && ( defined $here || $other != $timeline ) ? 1 : 0;
}

# Whether the address of a connection string is on this node; undef where that can't be known.
sub tuchanka_has_address {
    my ($host)  = $_[0] =~ /\bhost(?:addr)?\s*=\s*'?([^\s',]+)/ or return;
    my $address = gethostbyname($host) // return;
    open my $any, '<', '/proc/sys/net/ipv4/ip_nonlocal_bind' or return;
    if ( readline($any) != 0 ) {    # any address can be bound
        open my $routes, '<', '/proc/net/fib_trie' or return;
        my $dotted = join '.', unpack 'C4', $address;
        return join( '', readline $routes ) =~ m{-- \Q$dotted\E\n(?:\s+/.*\n)*?\s+/32 host LOCAL} ? 1 : 0;
    }
    socket my $probe, $AF_INET, $SOCK_DGRAM, 0 or return;
    return bind( $probe, pack 'S n a4 x8', $AF_INET, 0, $address ) ? 1 : 0;
}

# Takes the secret out of a connection string; with none, libpq looks into its file.
sub tuchanka_take_secret {
    my ($way) = @_;
    ${$way} =~ s/\bpassword\s*=\s*(?:'((?:[^'\\]|\\.)*)'|((?:\\.|[^\s\\])+))//s or return '';
    return ( $1 // $2 ) =~ s/\\(.)/$1/gr;
}

# The mark lies in the data, so that what replaces them takes it away.
sub tuchanka_stray_mark { my %server = tuchanka_server(); return "$server{data}/tuchanka.promoted-by-hand" }

sub tuchanka_is_stray { return -e tuchanka_stray_mark() }

sub tuchanka_mark_stray {
    my $file = tuchanka_open( '>', tuchanka_stray_mark() ) or return;
    return tuchanka_sync( $file, tuchanka_stray_mark() =~ s{/[^/]*$}{}r );
}

# --- What is in the way

# A standby that is promoted replays first what it has. Queries may keep it from that for max_standby_streaming_delay, as it
# was set for a standby: one reads a table that has changed since, or rows that are gone. Who holds the lock that is waited
# for is known. Of the others the oldest go first, and each time twice as many, until the log is replayed.
my $IN_THE_WAY = <<'SQL';
WITH replay AS (
  SELECT pid, wait_event_type || ' ' || wait_event || ' ' || pg_last_wal_replay_lsn() AS waits
  FROM pg_stat_activity
  WHERE backend_type = 'startup' AND ( wait_event_type IN ('Lock', 'BufferPin', 'Buffer') OR wait_event LIKE 'RecoveryConflict%%' )
), holders AS (
  SELECT DISTINCT held.pid
  FROM replay JOIN pg_locks AS wanted ON wanted.pid = replay.pid AND NOT wanted.granted
  JOIN pg_locks AS held ON held.granted AND held.pid <> wanted.pid AND held.locktype = wanted.locktype
    AND ( held.database, held.relation ) IS NOT DISTINCT FROM ( wanted.database, wanted.relation )
), others AS (
  SELECT pid FROM pg_stat_activity, ( SELECT waits FROM replay WHERE waits NOT LIKE 'Lock %%' ) AS unknown
  WHERE backend_type = 'client backend' AND backend_xmin IS NOT NULL
  ORDER BY age( backend_xmin ) DESC, xact_start LIMIT %d
)
SELECT waits, CASE waits WHEN '%s' THEN (
  SELECT count( pg_terminate_backend( pid ) ) FROM ( SELECT pid FROM holders UNION SELECT pid FROM others ) AS all_of_them
) ELSE 0 END FROM replay
SQL

# To ask costs the promotion time, and hardly ever is anything in its way. The process that replays says in its title that it
# waits, unless update_process_title is off: so it is asked after a second in any case.
sub tuchanka_replay_waits {
    my ( $server, $passed ) = @_;
    return 1 if $passed > 1;
    $server->{replay} //= ( grep { tuchanka_title($_) =~ /: startup\b/ } map { m{(\d+)$} } tuchanka_processes( $server->{data} ) )[0] // 0;
    return tuchanka_title( $server->{replay} ) =~ /\bwaiting\b/;
}

sub tuchanka_clear_promotion {
    my ( $server, $way ) = @_;
    my ($found) = tuchanka_ask( $server, sprintf $IN_THE_WAY, $way->{ends} //= 1, $way->{waits} // '' );
    $way->{waits} = $found ? $found->[0] : '';
    return if !$found || !$found->[1];
    $way->{ends} *= 2;
    tuchanka_warn("promote: ended $found->[1] of the standby's queries, which kept it from replaying its log");
    return;
}

# A server that stops waits, after its last checkpoint, until every replication client has confirmed all WAL. Its
# standbys do at once. Others, which fetch the log for backups or follow changes, may never do: they go on later.
sub tuchanka_foreign_streams {
    my ($server) = @_;
    my %nodes = map { $_ => 1 } map { split ' ', $ENV{$_} } grep { /^OCF_RESKEY_CRM_meta_notify_\w+_uname$/ } keys %ENV;
    return if !%nodes;
    my @streams = tuchanka_ask( $server, 'SELECT pid, application_name FROM pg_stat_replication' );
    return map { $_->[0] } grep { !$nodes{ $_->[1] } } @streams;
}

sub tuchanka_clear_stop {
    my ( $server, $way, $passed ) = @_;
    return if !@{ $way->{streams} } || tuchanka_state( $server->{data} ) !~ /^[12]$/;
    return if $passed < ( $way->{since} //= $passed ) + 0.3;
    my $ended = kill 'TERM', grep { tuchanka_title($_) =~ /\bwalsender\b/ } @{ $way->{streams} };
    tuchanka_warn("ended $ended clients that stream its log, and had not confirmed the end of it") if $ended;
    $way->{streams} = [];
    return;
}

# The addresses of the standbys that follow the primary on this node, noted for first aid, which finds it dead. A server that
# has no time for the question changes nothing.
sub tuchanka_note_successors {
    my ($place) = @_;
    local $?;    # the agent's status
    my %server   = tuchanka_server();
    my $streams  = q{SELECT coalesce( host( client_addr ), '-' ) FROM pg_stat_replication WHERE state = 'streaming'};
    my @found    = tuchanka_ask( \%server, "$streams UNION SELECT 'asked'" ) or return;
    my @standbys = grep { $_ ne 'asked' } map { $_->[0] } @found;
    return unlink "$place.successors" if !@standbys;
    open my $note, '>', "$place.successors" or return;
    chmod 0644, $note;    # the server's user reads it, whatever Pacemaker's umask
    return print {$note} map { "$_\n" } @standbys;
}

sub tuchanka_title {
    open my $file, '<', "/proc/$_[0]/cmdline" or return '';
    return readline($file) // '';
}

sub tuchanka_warn {
    my ($text) = @_;
    my $instance = $ENV{OCF_RESOURCE_INSTANCE} // '';
    return system 'logger', '-p', 'daemon.warning', '-t', "pgsqlms($instance)", "WARNING: $text";
}

1;
