# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Queries the server for ocf:tuchanka:pgsqlms, and interprets its answers and its files.
#
# - A server that answers is alive, even if it refuses the login or is starting up. Its files then show its role.
# - A server without processes is stopped, however it ended. Only a recurring monitor reports a crash.
package Server;
use strict;
use warnings;
use Common;

my $ON_STANDBY = '-c default_transaction_isolation=read\ committed';    # a standby refuses serializable queries
my ( $TOO_MANY, $NO_DATABASE ) = ( '53300', '3D000' );    # too_many_connections, invalid_catalog_name
my $QUERY_S = 2;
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
        send_message( $socket, '', pack( 'N', 196_608 ) . join "\0", user => $USER, options => "$ON_STANDBY $OPTIONS", database => @{$login}, '', '' );
        my $sqlstate = '';
        $session = read_rows( $socket, \$sqlstate ) && $socket;
        return 1 if $session;
        return 0 if !is_among( $sqlstate, $TOO_MANY, $NO_DATABASE );
    }
    return 0;
}

# Appends the result to the rows; NULL is an empty string. Returns whether the server has answered.
sub run_query {
    my ( $query, $rows, $timeout_s ) = @_;
    return 0 if !$session && !open_session( $timeout_s // 0 );
    set_timeout( $session, $read_timeout_s = $timeout_s // 0 );
    send_message( $session, 'Q', "$query\0" );
    my $result = read_rows($session);
    close_session() if !$result || !$keeps_session;
    return 0        if !$result;
    push @{$rows}, grep { "@$_" ne '' } @{$result};
    return 1;
}

# Returns no rows if the server does not answer in time.
sub fetch_rows {
    my ( $query, $timeout_s ) = @_;
    run_query( $query, \my @rows, $timeout_s // $QUERY_S );
    return @rows;
}

# Returns the rows, or undef without an answer. psql(1) also knows passwords and TCP, but costs 50 ms of CPU time.
sub ask {
    my ($query) = @_;
    my @rows;
    return \@rows if run_query( $query, \@rows );
    my @options = ( '-XAtqw', '-h', $SOCKETS, '-p', $PORT, '-d', 'postgres', '-F', "\t", '-v', 'ON_ERROR_STOP=1' );
    my ($text) = run_program( 5, 'psql', @options, '-c', '\echo <', '-c', $query, '-c', '\echo >' ) =~ /^<\n(.*)^>$/ms or return;
    return [ map { [ split /\t/, $_, -1 ] } split /\n/, $text ];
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
    return run_command( $timeout_s, '/dev/null', "$BINDIR/$name", @arguments );
}

sub run_command {
    my ( $timeout_s, $input, @command ) = @_;
    my ( $uid, $gid, $home ) = ( getpwnam $USER )[ 2, 3, 7 ];
    return "was killed\n" if !defined $uid;
    local @ENV{qw(HOME PGOPTIONS)} = ( $home, "$ON_STANDBY $OPTIONS" );
    my @as_owner = $> == 0 ? ( 'setpriv', "--reuid=$uid", "--regid=$gid", '--init-groups' ) : ();
    my $script = 'exec < "$0"; cd /; timeout --signal=KILL "$@" 2>&1 || [ $? -lt 124 ] || echo was killed';
    open my $output, '-|', 'sh', '-c', $script, $input, $timeout_s, @as_owner, @command or return "was killed\n";
    return join '', readline $output;
}

# Runs read_wal.pl, which describes the other arguments. Returns its records, its verdict, and the LSNs last, end and later.
sub read_wal {
    my ( $timeout_s, @arguments ) = @_;
    my $output = run_command( $timeout_s, find_parent(__FILE__) . '/read_wal.pl', $^X, '-', $BINDIR, $WAL, @arguments );
    my ( $verdict, $lsns ) = $output =~ m{^read_wal: (end|broken|empty)((?: \w+/\w+)*)\n\z}m;
    my %reading = ( records => $output, verdict => $verdict // 'unknown' );
    @reading{qw(last end later)} = map { parse_lsn($_) } split ' ', $lsns // '';
    return \%reading;
}

# Returns a setting as the next start would read it, after any messages of postgres(1).
sub read_setting {
    my ($name) = @_;
    require Text::ParseWords;
    return run_program( 20, 'postgres', '-C', $name, '-D', $CONFIG, Text::ParseWords::shellwords( $ENV{OCF_RESKEY_start_opts} // '' ) );
}

# Returns psql's output for replication commands on another node. Every user could read a password in an argument.
sub query_other_node {
    my ( $conninfo, $timeout_s, @commands ) = @_;
    local $ENV{PGPASSWORD} = take_password( \$conninfo );
    $conninfo .= " options='$OPTIONS -c default_transaction_read_only=off'";    # or a primary could pass for a standby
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
    my $streams  = q{SELECT coalesce( host( client_addr ), '-' ) FROM pg_stat_replication
        WHERE state = 'streaming' AND NOT starts_with( application_name, 'replica_on_' )};
    my @rows     = fetch_rows("$streams UNION SELECT 'asked'") or return;
    my @standbys = grep { $_ ne 'asked' } map { $_->[0] } @rows;
    return unlink $SUCCESSORS if !@standbys;
    return replace_file( $SUCCESSORS, join( '', map { "$_\n" } @standbys ), 0644 );
}

# --- The server's state

# Returns the OCF status for a monitor or a probe. A server is also alive while it starts or stops, and after its socket was
# removed. A server whose shared memory was removed fails the monitor, and first aid restarts it when the monitor is repeated.
sub find_status {
    my ($recurs) = @_;
    my @rows;
    return $rows[0][0] eq 't' ? $OK : $RUNNING_PRIMARY if run_query( 'SELECT pg_is_in_recovery()', \@rows );
    return judge_stopped_server($recurs)               if !find_postmaster();
    return $ENV{TUCHANKA_LOST} = $ERR_GENERIC          if $recurs && $has_lost_memory;
    my $should_answer = $SOCKETS =~ m{^/} ? -e $SOCKET : is_serving();
    return report_failure( $ERR_GENERIC, 'the server does not answer' ) if $should_answer && is_silent();
    return is_standby() ? $OK : $RUNNING_PRIMARY;
}

sub is_silent { return run_program( 5, 'pg_isready', '-h', $SOCKETS, '-p', $PORT ) !~ /(?:accepting|rejecting) connections/ }

# A running primary ignores standby.signal. A crashed primary that starts as a standby is still "in production" at first.
sub is_standby { return is_in_state($ARCHIVE_RECOVERY) || -e $STANDBY_SIGNAL && !( is_serving() && is_in_state($IN_PRODUCTION) ) }

sub judge_stopped_server {
    my ($recurs) = @_;
    return $NOT_RUNNING if !$recurs || -e "$DATA/backup_label" || is_in_state( $SHUT_DOWN, $SHUT_DOWN_STANDBY );
    return report_failure( $ERR_ARGS, "$DATA has no readable pg_control" ) if !%{ read_control() };
    return report_failure( is_standby() ? $ERR_GENERIC : $FAILED_PRIMARY, 'the server has crashed' );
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

# Returns the LSN at which a WAL file begins, from its name and its size.
sub locate_segment {
    my ( $high, $number ) = map { hex } $_[0] =~ /(.{8})(.{8})$/;
    return $high << 32 | $number * ( -s $_[0] || 0 );
}

# Returns the LSNs at which the last two written files of a timeline begin and end. The first page of a recycled file has
# another address than the file's name (xlog_internal.h).
sub locate_last_segments {
    my @range;
    for my $path ( reverse sort glob sprintf "$WAL/%08X%s", $_[0], '[0-9A-F]' x 16 ) {
        my ( $file, $start ) = ( scalar open_as_owner( '<', $path ), locate_segment($path) );
        next if !$file || ( sysread( $file, my $header, 16 ) // 0 ) != 16;
        next if unpack( 'x8 Q', $header ) != $start;
        return ( $start + -s $file == $range[0] ? $start : $range[0], $range[1] ) if @range;
        @range = ( $start, $start + -s $file );
    }
    return @range;
}

# A job that cleans /run may remove the socket directory, which the server needs, and the directory of the VIPs' agent.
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

# --- A stray: a standby that was promoted by hand

# Whether this copy was promoted by hand while the server that it followed still accepts writes. Its monitor would take the
# highest score, Pacemaker would move the primary here, and the other server's commits since then would be lost. Returns undef
# if a server does not answer in time.
sub is_second_primary {
    my ($vip) = @_;
    return 0 if is_promoted_role() || !is_in_state($IN_PRODUCTION);
    return 0 if $vip && is_local_address("host=$vip");    # a probe is not told the role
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

# --- The permit to write the archive, which pgbackrest-push checks

# The mark suspends the permit, because a start without standby.signal would keep the timeline.
sub mark_standby { return -e $STANDBY_SIGNAL && !-e $STANDBY_MARK && open_as_owner( '>', $STANDBY_MARK ) }

# Backups and standbys get a copy of the permit, but it does not cover a timeline that they begin. The monitor repairs the file.
sub permit_archiving {
    my $permit = ( find_newest_timeline() || return ) . "\n";
    return run_as_owner(
        sub {
            replace_file( $ARCHIVE_PERMIT, $permit, 0600 ) if read_file($ARCHIVE_PERMIT) ne $permit;
            return -e $STANDBY_MARK && unlink $STANDBY_MARK;
        }
    );
}

1;
