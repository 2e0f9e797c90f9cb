# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Queries the server for ocf:tuchanka:pgsqlms, interprets the answers, and supervises the actions that may take long.
#
# - A server that answers is alive, even if it refuses the login or is starting up. Its files then show its role. PAF would
#   call a refusal a failure, and wait for a start until Pacemaker's timeout.
# - A server without processes is stopped, however it ended. PAF would refuse to stop and to start a server that has crashed.
# - An action continues as long as the server makes progress.
# - Queries that block the replay before a promotion are terminated, and so are WAL clients that block a stop.
#
# The functions in the package main are PAF's.
package Server;
use strict;
use warnings;
use Common;

my ( $TOO_MANY, $NO_DATABASE ) = ( '53300', '3D000' );    # too_many_connections, invalid_catalog_name
my $QUERY_S = 2;
my $SLEEPS  = 10;
my $KILL_S  = 3;    # the part of Pacemaker's timeout that is reserved for killing the server
my ( $session, $keeps_session, $read_timeout_s, $has_lost_memory );

# --- Queries

# All queries of a recurring monitor share one session. Other actions change the server's state, and connect for each query.
sub keep_session { return $keeps_session = 1 }

# Leaves the session to a child process.
sub forget_session { undef $session; return }

sub close_session {
    send_message( $session, 'X', '' ) if $session;
    return forget_session();
}

# Logs in on the server's socket as the server's user, and returns whether that succeeded. If all connections are taken, it
# connects as a WAL client, for which max_wal_senders reserves connections. The database postgres may have been dropped.
sub open_session {
    my ($timeout_s) = @_;
    my $uid = getpwnam $USER;
    return 0 if !defined $uid || $SOCKETS !~ m{^/};
    for my $login ( ['postgres'], [ 'postgres', replication => 'database', application_name => 'resource-agent' ], ['template1'] ) {
        socket( my $socket, $AF_UNIX, $SOCK_STREAM, 0 ) or return 0;
        set_timeout( $socket, $read_timeout_s = $timeout_s );
        do { local $> = $uid; $> == $uid && connect $socket, pack_address($SOCKET) } or return 0;
        send_message( $socket, '', pack( 'N', 196_608 ) . join "\0", user => $USER, options => $OPTIONS, database => @{$login}, '', '' );
        my $sqlstate = '';
        $session = read_rows( $socket, \$sqlstate ) && $socket;
        return 1 if $session;
        return 0 if !is_among( $sqlstate, $TOO_MANY, $NO_DATABASE );
    }
    return 0;
}

# Appends the result to the rows, in the form that PAF makes of psql's output. Returns whether the server has answered.
sub run_query {
    my ( $query, $rows, $timeout_s ) = @_;
    return 0 if !$session && !open_session( $timeout_s // 0 );
    set_timeout( $session, $read_timeout_s = $timeout_s // 0 );
    send_message( $session, 'Q', "$query\0" );
    my $result = read_rows($session);
    close_session() if !$result || !$keeps_session;
    return 0        if !$result;
    push @{$rows}, grep { "@$_" ne '' } @{$result} if @{$result};
    return 1;
}

# Returns no rows if the server does not answer in time.
sub fetch_rows {
    my ( $query, $timeout_s ) = @_;
    run_query( $query, \my @rows, $timeout_s // $QUERY_S );
    return @rows;
}

sub send_message {
    my ( $socket, $kind, $body ) = @_;
    local $SIG{PIPE} = 'IGNORE';
    return syswrite $socket, $kind . pack( 'N', 4 + length $body ) . $body;
}

# Returns the rows up to ReadyForQuery, or undef if the server asks for a password, reports an error or hangs up.
sub read_rows {
    my ( $socket, $sqlstate ) = @_;
    my @rows;
    while ( defined( my $head = read_bytes( $socket, 5 ) ) ) {
        my ( $kind, $length ) = unpack 'a N', $head;
        my $body = read_bytes( $socket, $length - 4 ) // return;
        return \@rows if $kind eq 'Z';
        ${$sqlstate}     = $1 if $kind eq 'E' && $body =~ /(?:^|\0)C([0-9A-Z]{5})\0/;
        $has_lost_memory = 1  if $kind eq 'E' && $body =~ m{"(/PostgreSQL\.\d+)"} && !-e "/dev/shm$1";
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

# The socket's own timeout may be an eighth late, which would delay the detection of a hang.
sub read_bytes {
    my ( $socket, $length ) = @_;
    my $read = '';
    while ( length $read < $length ) {
        vec( my $readable = '', fileno $socket, 1 ) = 1;
        select( $readable, undef, undef, $read_timeout_s || undef ) > 0 or return;
        sysread $socket, $read, $length - length $read, length $read or return;
    }
    return $read;
}

# Returns all output of one of PostgreSQL's programs. It ends with "was killed" unless the program has ended by itself in time.
# The program runs as the server's user, who controls the files and the connection strings that the program reads.
sub run_program {
    my ( $timeout_s, $name, @arguments ) = @_;
    my ( $uid, $gid, $home ) = ( getpwnam $USER )[ 2, 3, 7 ];
    return "was killed\n" if !defined $uid;
    local @ENV{qw(HOME PGOPTIONS)} = ( $home, $OPTIONS );
    my @as_owner = $> == 0 ? ( 'setpriv', "--reuid=$uid", "--regid=$gid", '--init-groups' ) : ();
    my $script = 'timeout --signal=KILL "$@" 2>&1 || [ $? -lt 124 ] || echo was killed';
    open my $output, '-|', 'sh', '-c', $script, 'sh', $timeout_s, @as_owner, "$BINDIR/$name", @arguments or return "was killed\n";
    return join '', readline $output;
}

# Returns psql's output for replication commands on another node. Every user could read a password in an argument.
sub query_other_node {
    my ( $conninfo, $timeout_s, @commands ) = @_;
    local $ENV{PGPASSWORD} = take_password( \$conninfo );
    return run_program( $timeout_s, 'psql', '-XAtqw', '-d', "$conninfo dbname=replication replication=true", map { ( '-c', $_ ) } @commands );
}

# Removes the password from a connection string, and returns it. With an empty password, libpq reads .pgpass.
sub take_password {
    my ($conninfo) = @_;
    ${$conninfo} =~ s/\bpassword\s*=\s*(?:'((?:[^'\\]|\\.)*)'|((?:\\.|[^\s\\])+))//s or return '';
    return ( $1 // $2 ) =~ s/\\(.)/$1/gr;
}

# Records the addresses of the streaming standbys for first aid, which needs them when the primary is down.
sub note_successors {
    my $streams  = q{SELECT coalesce( host( client_addr ), '-' ) FROM pg_stat_replication WHERE state = 'streaming'};
    my @rows     = fetch_rows("$streams UNION SELECT 'asked'") or return;
    my @standbys = grep { $_ ne 'asked' } map { $_->[0] } @rows;
    return unlink $SUCCESSORS if !@standbys;
    return replace_file( $SUCCESSORS, join( '', map { "$_\n" } @standbys ), 0644 );
}

# --- The server's state

# Replaces PAF's pg_isready(1): returns 0 for a server that is alive, and 2 for no answer. A server is also alive while it
# starts or stops, and after its socket was removed. A promotion waits until the server is in archive recovery, but not for
# a login: a standby may reject logins until a transaction of its lost primary has ended.
sub check_alive {
    my ($action) = @_;
    while (1) {
        my $status = main::paf_pg_isready();
        return $OK     if $status == 2 && has_lost_socket();
        return $status if $status != 1;
        return $OK     if $action ne 'promote' || is_in_state($ARCHIVE_RECOVERY);
        pause(0.1);
    }
}

sub has_lost_socket { return !-e $SOCKET && find_postmaster() }

# Answers pg_is_in_recovery() from the files of a server that refuses the agent's login. A server whose shared memory was
# removed fails the monitor instead, and first aid restarts it when the monitor is repeated.
sub read_role {
    my ($rows) = @_;
    if ( read_meta('interval') ) {
        fetch_rows('SELECT 1');
        return $ENV{TUCHANKA_LOST} = $ERR_GENERIC if $has_lost_memory;
    }
    @{$rows} = ( [ -e $STANDBY_SIGNAL || is_in_state($ARCHIVE_RECOVERY) ? 't' : 'f' ] );
    return $OK;
}

# Returns the OCF status of a server without a postmaster, or undef to let PAF decide. Only a recurring monitor reports a crash.
sub judge_stopped_server {
    my ($action) = @_;
    if ( $action ne 'monitor' || !read_meta('interval') ) {

        # A stale lock file prevents the start if another process of the same user has its PID.
        run_as_owner( sub { unlink $PID_FILE, $SOCKET_LOCK } )
            if -e $PID_FILE && is_among( $action, qw(start demote) ) && !list_server_processes();
        return $NOT_RUNNING;
    }
    return if -e "$DATA/backup_label";
    return if !is_in_state( $STARTING, $SHUTTING_DOWN, $CRASH_RECOVERY );    # PAF would wait for these states to end
    return -e $STANDBY_SIGNAL ? $ERR_GENERIC : $FAILED_PRIMARY;
}

# Returns a standby's LSN for the election, and corrects the timeline in PAF's control data from the names of the WAL files.
# PAF would force a restartpoint for that, which takes a busy standby longer than the notification may.
sub find_position {
    my ($control) = @_;
    my $newest = find_newest_timeline();
    $control->{tl} = $newest if $newest > $control->{tl};
    return main::_get_last_received_lsn('in decimal') // find_end_of_wal($control);
}

# Returns the LSN at which pg_waldump(1) finds no more records. The last checkpoint may be older than the timeline's first file.
# The search begins near the file in the title of the startup process, because gigabytes of WAL may follow the checkpoint.
sub find_end_of_wal {
    my ($control) = @_;
    my ($first) = sort glob sprintf "$WAL/%08X%s", $control->{tl}, '[0-9A-F]' x 16;
    my $size = -s ( $first // '' ) or return;
    my $locate = sub { my ( $high, $segment ) = map { hex } $_[0] =~ /(.{8})(.{8})$/; $high << 32 | $segment * $size };
    my @replayed = map { read_title($_) =~ /: startup .*\b([0-9A-F]{24})\b/ } list_server_processes();
    my ($start) = sort { $b <=> $a } parse_lsn( $control->{redo} ), $locate->($first), map { $locate->($_) - 2 * $size } @replayed;
    my @range = ( '--path', $WAL, '--timeline', $control->{tl}, '--start', format_lsn($start), '--quiet' );
    my ($end) = run_program( 5, 'pg_waldump', @range ) =~ m{.* (?:at|after) ([0-9A-F]+/[0-9A-F]+)}s or return;
    return parse_lsn($end);
}

# --- The server's files

# The agent acts as the server's user in that user's directories, because root would follow a link there to any file.
sub run_as_owner {
    my ($work) = @_;
    return $work->() if $> != 0;
    my ( undef, undef, $uid, $gid ) = getpwnam $USER or return;
    local $) = "$gid $gid";
    local $> = $uid;
    return $> == $uid && $work->();
}

sub open_as_owner {
    my ( $mode, $path ) = @_;
    return run_as_owner( sub { open my $file, $mode, $path or return; return $file } );
}

# A job that cleans /run may remove the socket directory, which the server needs, and the directory for PAF's queries.
sub make_run_directories {
    mkdir $ENV{HA_RSCTMP} // '/run/resource-agents', 0755;
    return if -e $SOCKETS || !mkdir $SOCKETS;
    chown( ( getpwnam $USER )[ 2, 3 ], $SOCKETS );
    return chmod 02775, $SOCKETS;    # as in Debian's tmpfiles.d
}

# "pg_basebackup -R" writes that day's primary and slot into postgresql.auto.conf, which overrides postgresql.conf. This
# removes both settings, unless they make the node follow the address under its own name.
sub remove_foreign_conninfo {
    my ( $node, $address ) = @_;
    my $file       = open_as_owner( '<', $AUTO_CONF ) or return;
    my @lines      = readline $file;
    my ($conninfo) = map { /^\s*primary_conninfo\s*=?(.*)/i } reverse @lines or return;
    return if $conninfo =~ /\bapplication_name=['\\]*\Q$node\E\b/ && $conninfo =~ /\bhost=['\\]*\Q$address\E\b/;
    run_as_owner( sub { unlink "$AUTO_CONF.new" } );
    my $new = open_as_owner( '>', "$AUTO_CONF.new" ) or return;
    chmod 0600, $new;
    print {$new} grep { !/^\s*primary_(?:conninfo|slot_name)\b/i } @lines;
    sync_file($new) and run_as_owner( sub { rename "$AUTO_CONF.new", $AUTO_CONF } ) or return;
    return log_warning("removed primary_conninfo from $AUTO_CONF: it bypasses the address that follows the primary");
}

# --- Supervision of an action

# Runs the work of an action in a child, watches the server meanwhile, and returns the OCF status.
#
# The duration of a promotion or a demotion depends on the WAL and the dirty buffers, so they fail only after $still_s without
# progress. That time is counted in pauses, of which a busy machine has fewer. Every action ends before Pacemaker's timeout.
sub supervise {
    my ( $action, $still_s, $work ) = @_;
    my $timeout_s = ( read_meta('timeout') || 60_000 ) / 1000 - $KILL_S;
    my $stops     = is_among( $action, qw(stop demote) );
    my %watch     = ( progressed_s => 0, work => '' );
    $watch{streams} = [ list_foreign_streams() ] if $stops;
    $ENV{PGCTLTIMEOUT} = int $timeout_s;    # pg_ctl(1) would give up a promotion after a minute
    my $child = fork // return $work->();
    exit $work->() if !$child;
    require Time::HiRes;
    my $clock = sub { Time::HiRes::clock_gettime( Time::HiRes::CLOCK_MONOTONIC() ) };
    my ( $elapsed_s, $next_s, $began, $deadline ) = ( 0, 0.05, time, $clock->() + $timeout_s );
    until ( waitpid $child, 1 ) {    # WNOHANG
        pause(0.01);
        $elapsed_s += 0.01;
        next if $elapsed_s < $next_s;
        $next_s = $elapsed_s + 0.1;
        unblock_replay( \%watch )           if $action eq 'promote' && can_replay_be_blocked( \%watch, $elapsed_s );
        unblock_stop( \%watch, $elapsed_s ) if $stops;
        if ( $action eq 'start' && is_following( \%watch, $elapsed_s ) ) {
            return abort_action( $action, $child, 1, 'it streams or waits for WAL, but does not accept connections yet' );
        }
        my $idle_s   = $elapsed_s - find_last_progress( \%watch, $elapsed_s );
        my $is_stuck = $idle_s >= $still_s && is_among( $action, qw(promote demote) );
        next if !$is_stuck && $clock->() < $deadline;
        my $reason = $is_stuck ? "nothing has moved for $still_s s" : "not done after $timeout_s s";
        return abort_action( $action, $child, $watch{progressed_s} && $idle_s < 5, $reason );
    }
    return $OK if $? == 0;
    my $status = $? >> 8 || $ERR_GENERIC;

    # A server that crashes during its stop has stopped. After a failed stop, Pacemaker would fence the node.
    return $OK     if $action eq 'stop' && FirstAid::run_as_user( \&FirstAid::kill_server );
    return $status if $stops || !raise_settings($began);
    exec $^X, $0, $action if $action eq 'start';
    exec 'sh', '-c', '"$0" "$1" start && exec "$0" "$1" promote', $^X, $0 or return $status;    # Pacemaker would wait a minute
}

# A standby exits if certain settings are lower than on its primary, and logs one of them with both values. This gives the
# setting the primary's value, and returns whether there was such a setting.
sub raise_settings {
    my ($since) = @_;
    my %needed;
    length $INSTANCE or return;
    system 'journalctl', '--sync';
    open my $journal, '-|', 'journalctl', '--quiet', '--output=cat', "--since=\@$since", "--identifier=postgres-$INSTANCE" or return;
    while (<$journal>) {
        $needed{$1} = $3 if /\b(max_\w+) = (\d+) \D*(\d+)\D*$/ && $3 > $2;
    }
    my $file = open_as_owner( '>>', $AUTO_CONF ) or return;
    for my $name ( sort keys %needed ) {
        print {$file} "$name = $needed{$name}\n";
        log_warning("$name is $needed{$name} from now on, as on the primary: a lower value prevents the replay of WAL");
    }
    return %needed && sync_file($file);
}

# Kills the action's child, and returns the OCF status. A server that recovers has started, and a killed server has stopped.
sub abort_action {
    my ( $action, $child, $makes_progress, $reason ) = @_;
    kill_action($child);
    if ( $action eq 'start' && $makes_progress ) {
        log_warning("start: $reason; the server continues its recovery");
        return $OK;
    }
    log_warning("$action: $reason");
    if ( is_among( $action, qw(stop demote) ) ) {
        my $is_gone = FirstAid::run_as_user( \&FirstAid::kill_server );
        return $OK if $is_gone && $action eq 'stop';
    }
    return report_failure( $ERR_GENERIC, $reason );
}

# Kills a process and its descendants, except a server that it has started.
sub kill_action {
    my ($pid) = @_;
    return if is_postgres($pid);
    my @children = list_children($pid);
    kill 'KILL', $pid;
    kill_action($_) for @children;
    return;
}

# Whether a starting standby streams, or has replayed its own WAL. The standby rejects logins until a transaction of the primary
# with many subtransactions has ended, which without a primary is never. The startup process sleeps only while it waits for WAL
# or for restore_command; one such look may be chance.
sub is_following {
    my ( $watch, $elapsed_s ) = @_;
    return 0 if $elapsed_s < 1 || read_file($PID_FILE) =~ /^ready/m;    # then PAF completes the start
    my @children = list_children( find_postmaster() );
    return 1 if $elapsed_s >= 3 && grep { read_title($_) =~ /: walreceiver streaming\b/ } @children;
    my ($startup) = grep { read_title($_) =~ /: startup\b/ } @children or return 0;
    my $sleeps = read_file("/proc/$startup/stat") =~ /\) S / && !list_children($startup);
    return $sleeps && is_in_state($ARCHIVE_RECOVERY) && ++$watch->{sleeps} >= $SLEEPS;
}

# Returns the time at which the server last made progress, which is measured once a second.
sub find_last_progress {
    my ( $watch, $elapsed_s ) = @_;
    return $watch->{progressed_s} if $elapsed_s < ( $watch->{measured_s} // 0 ) + 1;
    my $work = measure_work();
    $watch->{progressed_s} = $elapsed_s if $watch->{work} ne '' && has_progressed( $watch->{work}, $work );
    @{$watch}{qw(work measured_s)} = ( $work, $elapsed_s );
    return $watch->{progressed_s};
}

# Returns the number of the server's processes, and the bytes and CPU ticks of the processes that an action waits for.
# A process that only rejects a login has no title, and is no progress.
sub measure_work {
    my ( $bytes, $ticks, @pids ) = ( 0, 0, grep { read_title($_) =~ /^postgres: / } list_server_processes() );
    for my $pid ( grep { read_title($_) =~ /^postgres: (?:.*?: )?(?:startup|checkpointer|walsender)\b/ } @pids ) {
        $bytes += $_ for read_file("/proc/$pid/io") =~ /^[rw]char: (\d+)/mg;
        my @stat = split ' ', read_file("/proc/$pid/stat") =~ s/.*\) //sr;
        $ticks += $stat[11] + $stat[12] if @stat > 12;
    }
    return @pids . " $bytes $ticks";
}

# A process that only waits also wakes up now and then.
sub has_progressed {
    my ( $count, $bytes, $ticks, $count_now, $bytes_now, $ticks_now ) = split ' ', "@_";
    return $count != $count_now || abs( $bytes_now - $bytes ) >= 8192 || abs( $ticks_now - $ticks ) >= 3;
}

# A promotion first replays all received WAL, and a recovery conflict can delay that by max_standby_streaming_delay. The holders
# of a conflicting lock are known. For other conflicts, the oldest queries are terminated, twice as many in each round.
my $END_CONFLICTS = <<'SQL';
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

# A query delays the promotion, and conflicts are rare. The title of the startup process shows a conflict, unless
# update_process_title is off, so after a second the server is queried in any case.
sub can_replay_be_blocked {
    my ( $watch, $elapsed_s ) = @_;
    return 1 if $elapsed_s > 1;
    $watch->{startup} //= ( grep { read_title($_) =~ /: startup\b/ } list_server_processes() )[0] // 0;
    return read_title( $watch->{startup} ) =~ /\bwaiting\b/;
}

sub unblock_replay {
    my ($watch) = @_;
    my ($row)   = fetch_rows( sprintf $END_CONFLICTS, $watch->{batch} //= 1, $watch->{conflict} // '' );
    ( $watch->{conflict}, my $ended ) = @{ $row // [] };
    return if !$ended;
    $watch->{batch} *= 2;
    return log_warning("promote: ended $ended of the standby's queries, which blocked the replay of WAL");
}

# Returns the walsenders of clients other than the cluster's standbys, such as pg_receivewal or a logical subscriber.
sub list_foreign_streams {
    my @nodes = map { split ' ', $ENV{$_} } grep { /^OCF_RESKEY_CRM_meta_notify_\w+_uname$/ } keys %ENV or return;
    return map { $_->[0] } grep { !is_among( $_->[1], @nodes ) } fetch_rows('SELECT pid, application_name FROM pg_stat_replication');
}

my $CONSUMERS_S = 2;

# After its shutdown checkpoint, a server waits until every WAL client has confirmed all WAL. A foreign client may never do so.
# For a logical consumer it waits before that checkpoint, and consumers have a long wal_sender_timeout.
# The signal is repeated: after the first, a walsender can block while it sends its last message to a client that hangs.
sub unblock_stop {
    my ( $watch, $elapsed_s ) = @_;
    my @senders = grep { read_title($_) =~ /\bwalsender\b/ } @{ $watch->{streams} } or return;
    my $is_late = is_in_state( $SHUT_DOWN, $SHUT_DOWN_STANDBY ) && $elapsed_s >= ( $watch->{shut_down_s} //= $elapsed_s ) + 0.3;
    my @ended   = grep { $is_late || $elapsed_s >= $CONSUMERS_S && read_title($_) =~ /START_REPLICATION/ } @senders or return;
    kill 'TERM', @ended;
    my @new = grep { !$watch->{ended}{$_}++ } @ended;
    log_warning("ended WAL clients that delayed the shutdown: @new") if @new;
    return;
}

# --- A stray: a standby that was promoted by hand

# Whether this copy was promoted by hand while the server that it followed still accepts writes. PAF would give this copy the
# highest score, Pacemaker would move the primary here, and the other server's commits since then would be lost. Returns undef
# if a server does not answer in time.
sub is_second_primary {
    return 0 if is_promoted_role() || !is_in_state($IN_PRODUCTION);
    my $current = q{('x' || substr( pg_walfile_name( pg_current_wal_lsn() ), 1, 8 ))::bit(32)::int};
    my ($row) = fetch_rows("SELECT $current, current_setting( 'primary_conninfo' )") or return;
    my ( $timeline, $conninfo ) = @{$row};
    my $is_local = is_local_address($conninfo);
    return 0 if $conninfo eq '' || $is_local;

    # A connection to an unused address fails after 3 s.
    my $answer = query_other_node( "$conninfo connect_timeout=6", 8, 'IDENTIFY_SYSTEM', 'SHOW transaction_read_only' );
    return 0 if $answer =~ /Connection refused|No route to host|unreachable|could not translate/;
    my ( $other_timeline, $read_only ) = $answer =~ /^\d+\|(\d+)\|.*\n(\w+)$/m or return;
    return 0 if $read_only ne 'off';

    # A start without standby.signal keeps the timeline, so the timeline decides only if the address may be local.
    return defined $is_local || $other_timeline != $timeline ? 1 : 0;
}

# Whether the host of a connection string is an address of this node; undef if that is unknown.
sub is_local_address {
    my ($host)      = $_[0] =~ /\bhost(?:addr)?\s*=\s*'?([^\s',]+)/ or return;
    my $address     = gethostbyname($host) // return;
    my ($binds_any) = read_lines('/proc/sys/net/ipv4/ip_nonlocal_bind') or return;
    if ($binds_any) {
        open my $routes, '<', '/proc/net/fib_trie' or return;
        my $dotted = join '.', unpack 'C4', $address;
        return join( '', readline $routes ) =~ m{-- \Q$dotted\E\n(?:\s+/.*\n)*?\s+/32 host LOCAL} ? 1 : 0;
    }
    socket my $probe, $AF_INET, $SOCK_DGRAM, 0 or return;
    return bind( $probe, pack 'S n a4 x8', $AF_INET, 0, $address ) ? 1 : 0;
}

# The mark is in the data directory, so that a restore of the data removes it.
sub mark_stray {
    my $file = open_as_owner( '>', $STRAY_MARK ) or return;
    return sync_file( $file, $DATA );
}

# A copy with this mark archives nothing, so the timeline of a promotion by hand never reaches the archive. Only the cluster's
# own promotion removes the mark.
sub mark_standby { return -e $STANDBY_SIGNAL && !-e $STANDBY_MARK && open_as_owner( '>', $STANDBY_MARK ) }

sub unmark_standby { return -e $STANDBY_MARK && run_as_owner( sub { unlink $STANDBY_MARK } ) }

1;
