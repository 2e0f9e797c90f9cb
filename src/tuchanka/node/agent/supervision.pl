# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Watches the actions of ocf:tuchanka:pgsqlms that may take long.
#
# - An action continues as long as the server makes progress.
# - Queries that block the replay before a promotion are terminated, and so are WAL clients that block a stop.
package Supervision;
use strict;
use warnings;
use Common;
require 'postmaster.pl';

my $SLEEPS = 10;
my $FLUSH_S = 600;    # for one flush; its storage may complete the writes of other programs only
my $KILL_S = 3;    # the part of Pacemaker's timeout that is reserved for killing the server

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
    my $child = fork // return $work->();
    exit $work->() if !$child;
    my ( $elapsed_s, $next_s, $began, $deadline ) = ( 0, 0.05, time, read_clock() + $timeout_s );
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
        next if !$is_stuck && read_clock() < $deadline;
        my $reason = $is_stuck ? "nothing has moved for $still_s s" : "not done after $timeout_s s";
        return abort_action( $action, $child, $watch{progressed_s} && $idle_s < 5, $reason );
    }
    return $OK if $? == 0;
    my $status = $? >> 8 || $ERR_GENERIC;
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
    my $file = Server::open_as_owner( '>>', $AUTO_CONF ) or return;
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
    log_warning( "$action: $reason", 'hang' );
    if ( is_among( $action, qw(stop demote) ) ) {
        my $is_gone = Postmaster::kill_all();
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
    return 0 if $elapsed_s < 1 || is_serving();
    my @children = list_children( find_postmaster() );
    return 1 if $elapsed_s >= 3 && grep { read_title($_) =~ /: walreceiver streaming\b/ } @children;
    my ($startup) = grep { read_title($_) =~ /: startup\b/ } @children or return 0;
    my $sleeps = read_state($startup) eq 'S' && !list_children($startup);
    return $sleeps && is_in_state($ARCHIVE_RECOVERY) && ++$watch->{sleeps} >= $SLEEPS;
}

# Returns the time at which the server last made progress, which is measured once a second.
sub find_last_progress {
    my ( $watch, $elapsed_s ) = @_;
    return $watch->{progressed_s} if $elapsed_s < ( $watch->{measured_s} // 0 ) + 1;
    my $work = measure_work();
    my $flushes = delete $watch->{flushes} // [];
    if ( $watch->{work} ne '' && has_progressed( $watch->{work}, $work ) ) {
        $watch->{progressed_s} = $watch->{worked_s} = $elapsed_s;
    }
    elsif ( $elapsed_s < ( $watch->{worked_s} // 0 ) + $FLUSH_S ) {
        $watch->{progressed_s} = $elapsed_s if grep { $_->() } @{$flushes};
        $watch->{flushes}      = [ watch_flushes() ];
    }
    @{$watch}{qw(work measured_s)} = ( $work, $elapsed_s );
    return $watch->{progressed_s};
}

# fsync(2) and syncfs(2) show neither bytes nor CPU time. For each process that waits for a file, this returns a function that
# says whether the file's storage has made progress since. The file is the system call's first argument (proc_pid_syscall(5)).
sub watch_flushes {
    my @watches;
    for my $pid ( grep { read_title($_) =~ /: (?:startup|checkpointer|walreceiver)\b/ } list_server_processes() ) {
        my ($descriptor) = read_file("/proc/$pid/syscall") =~ /^\d+ 0x(\w{1,7}) / or next;
        my $path = readlink( "/proc/$pid/fd/" . hex $descriptor ) // next;
        next if $path !~ m{^/};    # a pipe, a socket or a latch
        require 'storage_progress.pl';
        local $SIG{ALRM} = 'DEFAULT';
        alarm 60;    # stat(2) blocks on a network file system that hangs
        push @watches, StorageProgress::watch( $path, $pid );
        alarm 0;
    }
    return @watches;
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
    my ($row)   = Server::fetch_rows( sprintf $END_CONFLICTS, $watch->{batch} //= 1, $watch->{conflict} // '' );
    ( $watch->{conflict}, my $ended ) = @{ $row // [] };
    return if !$ended;
    $watch->{batch} *= 2;
    return log_warning( "promote: ended $ended of the standby's queries, which blocked the replay of WAL", 'sessions-ended' );
}

# Returns the walsenders of clients other than the cluster's standbys, such as pg_receivewal or a logical subscriber.
sub list_foreign_streams {
    my @nodes = map { split ' ', $ENV{$_} } grep { /^OCF_RESKEY_CRM_meta_notify_\w+_uname$/ } keys %ENV or return;
    return map { $_->[0] } grep { !is_among( $_->[1], @nodes ) } Server::fetch_rows('SELECT pid, application_name FROM pg_stat_replication');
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
    log_warning( "ended WAL clients that delayed the shutdown: @new", 'sessions-ended' ) if @new;
    return;
}

1;
