# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Starts, stops, promotes and kills the server, for the agent's actions and for first aid.
#
# pg_ctl(1) polls only ten times a second, so the results are read from the server's files. supervision.pl ends the waits.
package Postmaster;
use strict;
use warnings;
use Common;
require 'server.pl';

my $RUN_SERVER = find_parent(__FILE__) . '/run-server';
my $POLL_S     = 0.005;
my $REFUSE_S   = 3;
my $WNOHANG    = 1;

# --- Start

# Starts the server in the role that its files give it. Returns false if the start has failed, and true as soon as the server
# accepts connections, or exists and the caller has no more patience. The other arguments are options of postgres(1).
sub start {
    my ( $is_impatient, @options ) = @_;
    clear_remains();
    my @command = ( "$BINDIR/pg_ctl", qw(start --silent --wait --timeout=604800 --pgdata), $CONFIG );
    push @command, map { ( '-o', $_ ) } $ENV{OCF_RESKEY_start_opts} || (), @options;
    my $pid = fork // return 0;
    if ( !$pid ) { exec $^X, $RUN_SERVER, $USER, @command or exit $ERR_GENERIC }
    until ( waitpid $pid, $WNOHANG ) {
        return 1 if find_postmaster() && ( is_serving() || $is_impatient->() );
        pause(0.01);
    }
    my $has_started = $? == 0;
    log_early_errors() if !$has_started;
    return $has_started;
}

# A server that fails before it opens its log only prints the reason. "postgres -C" reads the same files, and starts nothing.
sub log_early_errors {
    my @lines = split /\n/, Server::run_program( 2, qw(postgres -C data_checksums -D), $CONFIG );
    system 'logger', '-t', "postgres-$INSTANCE", '--', $_ for grep { /: / } @lines;
    return;
}

# The file is flushed first: after a power loss, the data must not look like a primary's.
sub make_standby {
    return $OK if -e $STANDBY_SIGNAL;
    my $signal = Server::open_as_owner( '>', $STANDBY_SIGNAL );
    return $signal && sync_file( $signal, $DATA ) ? $OK : report_failure( $ERR_GENERIC, "cannot create $STANDBY_SIGNAL: $!" );
}

# The argument is that of start.
sub start_standby {
    my $is_impatient = $_[0] // sub { 0 };
    return make_standby() || ( start($is_impatient) ? $OK : report_failure( $ERR_GENERIC, "the server did not start: see PostgreSQL's log" ) );
}

# PostgreSQL does not start while an orphan has the old shared memory, or while any process has the PID of a lock file. Only the
# children of a postmaster have a title, so a single-user server, as of pg_rewind, is left alone.
sub clear_remains {
    return if !-e $PID_FILE && !-e $SOCKET_LOCK;
    my @pids = list_processes();
    return if grep { read_title($_) !~ /^(?:postgres: |$)/ } @pids;
    return if @pids && !kill_all( 2, 600 );
    return Server::run_as_owner( sub { unlink $PID_FILE, $SOCKET_LOCK } );
}

# --- Stop

# Performs a fast shutdown, and returns whether the server is gone. A hand-over returns as soon as all WAL is sent.
sub stop {
    my ($hands_over) = @_;
    my $poolers = { read_settings() }->{"POOLERS_$INSTANCE"};
    my $is_gone = shut_down( $hands_over, $poolers );
    refuse_connections('') if $poolers && !$hands_over;    # a hand-over is followed by another stop
    return $is_gone;
}

sub shut_down {
    my ( $hands_over, $poolers ) = @_;
    my $postmaster = find_postmaster() or return kill_all();
    my $is_primary = is_in_state($IN_PRODUCTION);
    my $refuses    = $poolers && $is_primary && refuse_connections($poolers);
    raise_priority( list_named(qr/checkpointer|walsender/) ) if $is_primary;    # the next primary waits for them
    kill 'INT', $postmaster;
    for ( my $polls = 1; find_postmaster(); $polls++ ) {
        return 1                     if $hands_over  && has_sent_all_wal();
        end_silent_logins()          if $polls > 100 && $polls % 10 == 0;
        refuse_connections($poolers) if $refuses     && $polls % 200 == 0;
        pause($POLL_S);
    }
    return is_in_state( $SHUT_DOWN, $SHUT_DOWN_STANDBY ) || kill_all();    # a crash during the shutdown may leave processes
}

# For $REFUSE_S, has the kernel refuse new connections from these comma-separated addresses, and from no others. Returns
# whether that worked. A proxy repeats a refused connection until there is a primary, whereas PgBouncer disconnects its clients
# after the login error of a server that shuts down.
sub refuse_connections {
    my ($addresses) = @_;
    my $table    = "table ip tuchanka-shutdown-$INSTANCE";
    my $elements = join ', ', map { "$_ timeout ${REFUSE_S}s" } split /,/, $addresses;
    my $set      = "set refused { type ipv4_addr; flags timeout; elements = { $elements }; }";
    my $rule     = "ip saddr \@refused ip daddr != 127.0.0.0/8 tcp dport $PORT tcp flags & (syn | ack) == syn";
    my $chain    = "chain input { type filter hook input priority -1; $rule reject with tcp reset; }";
    return 1 if system( 'nft', "$table; delete $table" . ( $elements ? "; $table { $set; $chain; }" : '' ) ) == 0;
    log_warning('nft has failed, so PgBouncer may disconnect its clients');
    return 0;
}

# Whether the server has written its shutdown checkpoint, and no process is left that sends WAL. The server then still has to
# archive its backlog, and to free the shared memory, which takes longer the more of it was used.
sub has_sent_all_wal {
    return 0 if !is_in_state($SHUT_DOWN);
    my $postmaster = read_recorded_pid();
    open my $children, '<', "/proc/$postmaster/task/$postmaster/children" or return 0;    # not every kernel lists them
    return !grep { read_title($_) =~ /: walsender\b/ } map { split ' ' } readline $children;
}

# Before PostgreSQL 18, a client that connects during a shutdown and sends nothing, as after a move of the VIP, delays the
# shutdown until authentication_timeout. The process of such a client still has the postmaster's title.
sub end_silent_logins {
    my $postmaster = read_recorded_pid();
    my $title      = read_title($postmaster) or return;
    return kill 'TERM', grep { read_title($_) eq $title } list_children($postmaster);
}

# Returns whether no process of the server can serve any more. Each process needs CPU time to unmap the shared buffers, so the
# wait fails only after $still_s in which none has run. After $limit_s, processes that only free their memory are not awaited.
sub kill_all {
    my ( $still_s, $limit_s ) = ( $_[0] // 2, $_[1] // 2 );
    my $began = my $ran = read_clock();
    while ( my @pids = list_processes() ) {
        my $now = read_clock();
        $ran = $now if grep { read_state($_) eq 'R' } @pids;
        return 0 if $now > $ran + $still_s;
        return !grep { is_postgres($_) } @pids if $now > $began + $limit_s && $now > $began + $still_s;
        kill 'KILL', @pids;
        pause(0.02);
    }
    return 1;
}

sub list_named { my ($name) = @_; return grep { read_title($_) =~ /: (?:$name)\b/ } list_children( find_postmaster() ) }

sub list_processes { return grep { is_postgres($_) || is_exiting($_) } list_server_processes() }

# --- Promotion

# Returns the OCF status. No login is needed: a standby may reject logins until a transaction of its lost primary has ended.
sub promote {
    raise_priority( list_named('startup') );    # that process ends with the promotion
    pause(0.05) while find_postmaster() && !is_in_state( $ARCHIVE_RECOVERY, is_serving() ? $IN_PRODUCTION : () );
    my $refusal = Server::run_program( 30, qw(pg_ctl promote --silent --no-wait --pgdata), $DATA );
    return report_failure( $ERR_GENERIC, $1 ) if $refusal =~ /^(pg_ctl: .*|was killed)$/m;
    for ( my $polls = 1; !is_in_state($IN_PRODUCTION); $polls++ ) {
        return report_failure( $ERR_GENERIC, 'the server ended during its promotion' ) if !find_postmaster();
        wake_startup_process($polls);
        pause($POLL_S);
    }
    return $OK;
}

# A startup process that gets the request for its promotion while it connects to the primary first sleeps for
# wal_retrieve_retry_interval (xlogrecovery.c, WaitForWALToBecomeAvailable). The argument counts the caller's polls.
sub wake_startup_process {
    return if !is_among( $_[0], 3, 10, 30, 60 );
    return kill 'HUP', list_named('startup');
}

1;
