# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# First aid for a PostgreSQL instance that PAF keeps, within the recurring monitor that finds the trouble;
# ocf:tuchanka:pgsqlms runs it before PAF's own monitor. Pacemaker runs one action of an instance at a time, so no start,
# stop or promotion can interfere.
#
# - A server that has crashed is started again where it was, in its role: PostgreSQL's own recovery loses nothing, and is
#   over in a fraction of the time that demoting, stopping, starting and promoting take.
# - A server that does not answer for FIRST_AID_HANG_S is killed, every process of it, and then started again as above.
# - A server whose shared memory was removed rejects all connections, and is started again in the same way.
# - A standby whose walreceiver has heard nothing for FIRST_AID_SILENT_S hangs as well: one that works gives up before.
# - A primary that can't write to its data directory is reported in a way that makes Pacemaker move it to another node.
#   Storage that says nothing has FIRST_AID_STORAGE_S: most of it only pauses (a path changes over, a snapshot is taken), and
#   to have the node fenced costs more than such a pause.
#
# Demotion and stop of a primary that can't write would wait for a checkpoint that can't be made, until their timeouts.
# There all processes are killed instead; once they are gone the instance *is* stopped, and no node need be fenced. Those
# that wait for storage that hangs can't be killed: then both fail at once, and the node is fenced.
#
# The watch over the servers (postgres_watch.pl) has it help at once, outside of a monitor ("at_once"). A lock keeps the
# two apart, and every other action of the agent, which takes the permit to help away first.
#
# Where a standby has all that the primary has, it helps once in FIRST_AID_AGAIN_S: what goes wrong again sooner is left to
# PAF and Pacemaker, as is whatever it can't put right; and a primary that reads its log for longer than FIRST_AID_HANG_S
# makes way for it. Without one it helps every time, and waits. The settings are those of /etc/tuchanka/helpers.conf.
package FirstAid;
use strict;
use warnings;
use Cwd ();
use Fcntl qw(LOCK_EX LOCK_NB);
use POSIX qw(ENOSPC WNOHANG _exit);
use Time::HiRes qw(clock_gettime CLOCK_MONOTONIC sleep);

$ENV{LC_ALL} = 'C';    # what PostgreSQL's programs say is read here

my $HANG_S   = 5;
my $STORAGE_S = 15;
my $SILENT_S = 13;
my $AGAIN_S  = 300;
my $KILL_S   = 2;
my $AGAIN_HUNG_S = 0.5;    # for storage that was seen to hang less than a minute ago
my $SPARE_S = 2;    # of the monitor's timeout, for PAF
my $LOCK_S  = 2;    # so long the watch waits for a monitor that helps itself
my $CIB_S   = 2;    # so long it waits for Pacemaker's configuration
my $PROBE   = 'pgsql_tmp.first-aid';    # base backups, pg_rewind and pg_checksums leave such names out
my ( $OK, $ERR_GENERIC, $ERR_PERM, $PRIMARY ) = ( 0, 1, 4, 8 );
# No OCF status: every process is gone; it is left to Pacemaker; it has no time for an answer, nor for PAF's questions.
my ( $ENDED, $LEFT, $BUSY ) = ( 100, 101, 102 );

my $lock;         # the instance's lock, where there is a watch over it
my $successors;   # a file with the addresses of the standbys that streamed when the primary was last well

my $began    = $ENV{TUCHANKA_BEGAN}    // clock_gettime(CLOCK_MONOTONIC);
my $instance = $ENV{OCF_RESOURCE_INSTANCE} // '';
my $programs = $ENV{OCF_RESKEY_bindir}     // '';
my $config   = $ENV{OCF_RESKEY_pgdata}     // '';
my $data     = $ENV{OCF_RESKEY_datadir}    // '';
my $resolved = length $data && Cwd::abs_path($data) || $data;    # as the kernel names it
my @server   = ( '-h', $ENV{OCF_RESKEY_pghost} // '', '-p', $ENV{OCF_RESKEY_pgport} // '' );
my $stamp    = ( $ENV{OCF_RESKEY_pghost} // '' ) . "/$instance.first-aid";
my $hung     = "$stamp.hung";
my $limit_s  = ( $ENV{OCF_RESKEY_CRM_meta_timeout} // 20_000 ) / 1000 - $SPARE_S;

# Takes the settings, name => value; what is not among them keeps its default.
sub settle {
    my (%settings) = @_;
    $HANG_S   = $settings{FIRST_AID_HANG_S}   // $HANG_S;
    $STORAGE_S = $settings{FIRST_AID_STORAGE_S} // $STORAGE_S;
    $SILENT_S = $settings{FIRST_AID_SILENT_S} // $SILENT_S;
    $AGAIN_S  = $settings{FIRST_AID_AGAIN_S}  // $AGAIN_S;
    $KILL_S   = $HANG_S / 3 if $HANG_S / 3 > $KILL_S;    # who may be slow to answer may be slow to end
    return;
}

# Runs in a process of its own, as the user of the server: root has room on a full disk. Returns whether PAF needn't go
# on, the OCF status to end with, and whether what it found is left to Pacemaker. The lock is an open file, if any.
sub run {
    ( my $action, $lock, my $place ) = @_;
    $successors = "$place.successors";
    my $status = as_user( $action eq 'monitor' ? \&help : sub { end($action) } );
    return ( 0, $OK, $status == $LEFT ) if $status == $OK || $status == $LEFT;
    return ( 1, -e "$data/standby.signal" ? $OK : $PRIMARY ) if $status == $BUSY;
    return ( 1, $status ) if $status != $ENDED;

    # Pacemaker keeps the last failure alone: any other would take the monitor's place, and the primary might begin here anew.
    return ( 1, $action eq 'stop' ? $OK : $ERR_PERM );
}

sub as_user {
    my ($work) = @_;
    my $pid = fork // return $OK;
    if ( !$pid ) {
        my ( undef, undef, $uid, $gid ) = getpwnam( $ENV{OCF_RESKEY_system_user} // 'postgres' );
        exit $OK if !defined $uid;
        ( $(, $) ) = ( $gid, "$gid $gid" );
        ( $<, $> ) = ( $uid, $uid );
        exit( $> == $uid ? $work->() : $OK );    # PAF says what is wrong with the user
    }
    waitpid $pid, 0;
    return $? >> 8;
}

# PAF's own look at the server has no deadline: one that hangs only by then would keep it until the monitor's timeout. So
# the monitor begins anew after a while, once, and now finds a server that does not answer.
sub begin_anew_if_it_hangs {
    return if $ENV{TUCHANKA_BEGAN};
    $ENV{TUCHANKA_BEGAN} = $began;
    $SIG{ALRM} = sub { exec $^X, $0, @ARGV };

    # From "exit" on, before any END, perl has no answer to the signal: the monitor would die of it, and the primary be started
    # again. This is what PAF's agent calls, which is compiled later.
    { no warnings 'once'; *CORE::GLOBAL::exit = sub (;$) { alarm 0; CORE::exit( $_[0] // 0 ) }; }
    alarm $HANG_S;
    return;
}

# For the watch, which saw the postmaster end or found it stopped: what a monitor would do. Pacemaker must look after the
# instance, and must have had nothing else done about it since the monitor that wrote the permit.
sub at_once {
    my ( $permit, $why ) = @_;
    my $pid = recorded_pid();
    $successors = $permit =~ s/permit$/successors/r;
    open $lock, '>', $permit =~ s/permit$/lock/r or return $ERR_GENERIC;
    return $OK if !hold($LOCK_S) || !permits($permit) || !is_looked_after();
    return as_user( sub { help_at_once( $permit, $why, $pid ) } );
}

sub help_at_once {
    my ( $permit, $why, $pid ) = @_;
    my $postmaster = postmaster();
    return $OK if $why eq 'stopped' ? $postmaster != $pid || !is_stopped($pid) : $postmaster;    # helped meanwhile
    return $OK if trouble();    # the next monitor says so
    note('is stopped: killing it') if $why eq 'stopped';
    return start_again( $why eq 'stopped' ? '' : 'has crashed', $permit );
}

# A permit is out of date when not even a late monitor has written a new one: then there are none.
sub permits {
    my ($permit) = @_;
    return age($permit) * 1000 <= ( $ENV{OCF_RESKEY_CRM_meta_interval} // 0 ) + ( $ENV{OCF_RESKEY_CRM_meta_timeout} // 20_000 );
}

# Whether Pacemaker runs here, and nothing of it is in maintenance or unmanaged.
sub is_looked_after {
    my $cib = qx{timeout --signal=KILL $CIB_S cibadmin --query --local 2>/dev/null};
    return 0 if $? != 0;
    for my $pair ( $cib =~ /<nvpair\s([^>]*)>/g ) {
        my ( $name, $value ) = map { $pair =~ /\b$_="([^"]*)"/ ? $1 : '' } qw(name value);
        return 0 if $name =~ /^maintenance(?:-mode)?$/ && $value =~ /^(?:true|on|yes|y|1)$/i;
        return 0 if $name eq 'is-managed' && $value =~ /^(?:false|off|no|n|0)$/i;
    }
    return 1;
}

# Waits for the instance's lock, where there is one: whether it is held now.
sub hold {
    my ($seconds) = @_;
    return 1 if !defined $lock;
    my $end = passed() + $seconds;
    while ( !flock $lock, LOCK_EX | LOCK_NB ) {
        return 0 if passed() > $end;
        sleep 0.01;
    }
    return 1;
}

# Before a demotion or a stop. What has no postmaster is stopped, however it ended. Where it can't write a demotion fails,
# because there is no standby then; the stop after it has nothing to do.
sub end {
    my ($action) = @_;
    my $trouble = trouble();
    return $OK if !$trouble && postmaster();
    note("can't write to $data: $trouble; killing it instead of stopping it") if $trouble;

    # What waits for storage that hangs can't be killed: there is nothing to wait for.
    my $ended = kill_all( $trouble && hung_lately() ? $AGAIN_HUNG_S : $KILL_S );
    return $OK if $ended && !$trouble && $action eq 'demote';    # PAF makes it a standby
    return $ended ? $ENDED : refuse( $ERR_GENERIC, 'its processes wait for storage that hangs, and do not end' );
}

# Before a promotion. A standby can wait for room, a primary can't: it would be waited for until nothing has moved for long.
sub allow_promotion {
    ($lock) = @_;
    return as_user(
        sub {
            my $trouble = unwritable() or return $OK;
            return refuse( $ERR_PERM, "no primary can write to $data: $trouble" );
        }
    );
}

sub help {
    my $trouble = trouble($STORAGE_S);
    return refuse( $ERR_PERM, "the primary can't write to $data: $trouble" ) if $trouble;
    my $before = postmaster();
    my $asked  = passed();
    my $ready  = ready($HANG_S);
    my $hangs = passed() - $asked > 0.9 * $HANG_S ? "does not answer for $HANG_S s" : $ready == 0 ? maimed() || deaf() : '';
    return $OK         if !$hangs && $ready == 0;
    return give_way() if !$hangs && $ready == 1 && has_successor() && !recovers_soon();
    hold( $limit_s - passed() ) or return $OK;    # the watch may be helping it
    my $now = postmaster();
    return $OK if !$hangs && ( $ready != 2 || $now );    # it isn't ready to answer yet
    return $OK if $now && $now != $before;               # it has just been helped
    return $BUSY if $now && $ready != 0 && is_busy($now);
    note("$hangs: killing it") if $hangs && $now;
    return start_again( $hangs && $now ? '' : 'has crashed' );
}

# Whether a server that gives no answer has a reason: its first process, or the one that is to answer, waits for a processor or
# a disk, or for a lock of another session (on a table that is needed to log in). One that hangs does nothing.
sub is_busy {
    my ($postmaster) = @_;
    for ( 1 .. 10 ) {
        return 1 if state($postmaster) =~ /^[RD]$/;
        for my $pid ( children($postmaster) ) {
            my ($waits) = title($pid) =~ / (?:initializing|authentication|startup)( waiting)?$/ or next;
            return 1 if $waits || state($pid) =~ /^[RD]$/;
        }
        sleep 0.02;
    }
    return 0;
}

sub children {
    open my $file, '<', "/proc/$_[0]/task/$_[0]/children" or return;
    return split ' ', readline($file) // '';
}

sub title {
    open my $file, '<', "/proc/$_[0]/cmdline" or return '';
    return ( readline($file) // '' ) =~ s/[\0 ]+$//r;
}

# The standby of a synchronous pair's sole copy is not promoted.
sub has_successor {
    my $sole = ( $ENV{TUCHANKA_PAIR_KEPT} // '/var/lib/tuchanka/pair' ) . '/' . $instance =~ s/:.*//r . '.sole';
    return defined $successors && -e $successors && !-e "$data/standby.signal" && !-e $sole;
}

sub recovers_soon {
    my $end = passed() + $HANG_S;
    while ( passed() < $end ) {
        return 1 if ready(1) == 0;
        sleep 0.25;
    }
    return 0;
}

# A primary that reads its log again after a crash, for longer than a busy one may keep silent, beside a standby that has every
# commit of it: that one goes on instead, and this one is no longer waited for.
sub give_way {
    my $standby = heir() // return $OK;
    hold( $limit_s - passed() ) or return $OK;
    return $OK if ready(1) != 1 || !kill_all();
    return refuse( $ERR_PERM, "the primary recovers for longer than $HANG_S s, and the standby at $standby has every commit" );
}

# The address of a standby that has every commit in this server's log. It is asked for its position as its primary would be
# by a standby, with this server's own login (primary_conninfo), and the log is read from there.
sub heir {
    open my $file, '<', $successors or return;
    chomp( my @standbys = readline $file );
    chomp( my $login = qx{"$programs/postgres" -C primary_conninfo -D "$config" 2>/dev/null} );
    for my $standby ( grep { $_ ne '-' } @standbys ) {
        last if $limit_s - passed() < 5;    # the two questions; the next monitor asks again
        my $to = "$login host=$standby target_session_attrs=any dbname=replication replication=true connect_timeout=2";    # as a walreceiver: for .pgpass
        my ( undef, $timeline, $position ) = split /\|/, answer( "$programs/psql", '-XAtw', '-d', $to, '-c', 'IDENTIFY_SYSTEM' );
        next if !$position;
        my @log = ( '--path', "$data/pg_wal", '--timeline', $timeline, '--start', $position, '--rmgr', 'Transaction' );
        my $lacks = answer( "$programs/pg_waldump", @log );
        return $standby if $lacks !~ /desc: (?:COMMIT|PREPARE)|could not (?:find|open|read) file/;
    }
    return;
}

# What a program says, all of it; one that takes too long says that it could not read a file.
sub answer {
    my @command = @_;
    open my $said, '-|', 'sh', '-c', 'timeout --signal=KILL 3 "$@" 2>&1 || [ $? -lt 124 ] || echo could not read file', 'sh', @command or return '';
    return do { local $/; readline($said) // '' };
}

# Kills what is left of the server, and starts it as what it was. With a permit: only while it lies there.
sub start_again {
    my ( $crash, $permit ) = @_;
    if ( !kill_all() ) {
        mark($hung);
        return refuse( $ERR_GENERIC, 'the processes of a server that hangs do not end' );
    }
    return $OK if control_state() !~ /^(?:in|starting) /;
    if ( recently() && has_successor() ) {
        note( ( $crash ? "$crash and " : '' ) . "was helped less than $AGAIN_S s ago: Pacemaker recovers it this time" );
        return $LEFT;
    }
    return $OK if defined $permit && !-e $permit;

    # They name a process that has ended: its number is there until its parent has noticed, or is another's by now.
    unlink "$data/postmaster.pid", "$server[1]/.s.PGSQL.$server[3].lock";
    my $pid = fork // return $OK;
    if ( !$pid ) {
        my $left_s = int( $limit_s - passed() );
        exec "$programs/pg_ctl", '--silent', '--wait', "--timeout=$left_s", '--pgdata', $config, list_start_options(), 'start' or _exit(1);
    }
    note( ( $crash ? "$crash and " : '' ) . 'is started again as it was' );
    my $end = passed() + $HANG_S;
    while ( waitpid( $pid, WNOHANG ) == 0 ) {

        # Pacemaker goes first, as soon as the new server can be seen; one that recovers for long is the next monitor's.
        last if ( passed() > $end || defined $permit && !-e $permit ) && postmaster();
        sleep 0.02;
    }
    return $OK;
}

# By this option in postmaster.opts, the keeper of a pair tells first aid from a start by hand.
sub list_start_options {
    my $settings = ( $ENV{TUCHANKA_PAIR_SETTINGS} // '/etc/tuchanka/pair' ) . '/' . $instance =~ s/:.*//r . '.json';
    return -e $settings ? ( '-o', '-c tuchanka.first_aid=on' ) : ();
}

sub passed { return clock_gettime(CLOCK_MONOTONIC) - $began }

# pg_isready(1): 0 it answers, 1 it refuses (it is starting or stopping), 2 no answer.
sub ready {
    my ($seconds) = @_;
    return system( "$programs/pg_isready", '--quiet', @server, '-t', $seconds ) >> 8;
}

# Says whether a server has refused a login for lack of its own shared memory (server.pl): it then rejects all logins.
sub maimed {
    return $ENV{TUCHANKA_LOST} ? 'refuses all connections: its files in /dev/shm were removed, by a job or by logind (RemoveIPC)' : '';
}

# Says whether a standby's walreceiver hangs. One that works ends after wal_receiver_timeout, and then there is none.
sub deaf {
    return '' if !-e "$data/standby.signal";
    my $silence = 'SELECT extract(epoch FROM now() - last_msg_receipt_time)::int FROM pg_stat_wal_receiver';
    my @psql = ( "$programs/psql", '-XAtq', '-d', 'postgres', '-h', $server[1], '-p', $server[3], '-c', $silence );
    open my $answer, '-|', 'timeout', '--signal=KILL', $HANG_S, @psql or return '';
    my ($seconds) = ( readline($answer) // '' ) =~ /^(\d+)$/;
    close $answer;
    return ( $seconds // 0 ) > $SILENT_S ? "has a walreceiver that has heard nothing for $seconds s" : '';
}

# Says why a primary can't write; a standby isn't asked, unless its storage has just been seen to hang.
sub trouble {
    return -e "$data/standby.signal" && !hung_lately() ? '' : unwritable(@_);
}

sub hung_lately { return age($hung) < 60 }

# Seconds since a stamp was made; endless where there is none.
sub age { return -e $_[0] ? time - ( stat _ )[9] : 'inf' }

sub mark {
    my ($stamp) = @_;
    open my $file, '>', $stamp;
    utime undef, undef, $stamp;
    return;
}

# Says why the data directory or the WAL directory, which may have a disk of its own, takes no write. A write may be late
# as long as its storage completes others.
sub unwritable {
    my $patience_s = hung_lately() ? $AGAIN_HUNG_S : $_[0] // $HANG_S;
    my ( $disk, $of_wal ) = map { ( stat "$data/$_" )[0] // 0 } '.', 'pg_wal/.';
    my @probes = map { start_probe($_) // return "$!" } $data, $of_wal && $of_wal != $disk ? "$data/pg_wal" : ();
    my $first_s = $patience_s > 2 ? 1 : $patience_s / 2;
    if ( my @late = late_probes( $first_s, @probes ) ) {
        require( __FILE__ =~ s{[^/]*$}{storage_progress.pl}r );
        my @writers = grep { title($_) =~ /: (?:checkpointer|background writer|walwriter)\b/ } children( postmaster() );
        $_->{advances} = StorageProgress::watch( $_->{directory}, $_->{pid}, @writers ) for @late;
        if ( grep { !$_->{advances}->() } late_probes( $patience_s - $first_s, @late ) ) {
            mark($hung);
            return "a write takes longer than $patience_s s";
        }
    }
    return ( grep { $_ } map { $_->{error} } @probes )[0] // '';
}

# The write is left to a child: a process that waits for storage that hangs can't be ended.
sub start_probe {
    my ($directory) = @_;
    pipe my $answers, my $answer or return;
    my $pid = fork // return;
    if ( !$pid ) {
        close $_ for $answers, *STDIN, *STDOUT, *STDERR, defined $lock ? $lock : ();    # it may never end
        syswrite $answer, write_to($directory);
        _exit(0);
    }
    close $answer;
    return { directory => $directory, pid => $pid, answers => $answers };
}

# Returns the probes that have not ended within so many seconds; the others get their error, which may be empty.
sub late_probes {
    my ( $left_s, @probes ) = @_;
    for my $probe (@probes) {
        vec( my $readable = '', fileno $probe->{answers}, 1 ) = 1;
        ( my $found, $left_s ) = select $readable, undef, undef, $left_s;
        next if $found <= 0;
        sysread $probe->{answers}, $probe->{error}, 1000;
        waitpid $probe->{pid}, 0;
    }
    return grep { !defined $_->{error} } @probes;
}

sub write_to {
    my ($folder) = @_;
    my $file;
    my $wrote = open( $file, '>', "$folder/$PROBE" ) ? syswrite $file, "\0" x 65536 : undef;
    $! = ENOSPC if defined $wrote && $wrote < 65536;    # a disk that is full in the middle of it gives no reason
    my $why = ( $wrote // 0 ) == 65536 && $file->sync ? '' : "$!";
    $why .= ' for another file (df --inodes)' if !defined $wrote && $! == ENOSPC;
    unlink "$folder/$PROBE";
    return $why;
}

sub in_data {
    my ($pid) = @_;
    return ( readlink("/proc/$pid/cwd") // '' ) =~ m{^\Q$resolved\E(?: \(deleted\))?$};
}

# All processes of the server: each has the data directory as its current one, even when its parent is dead. An update of
# the package deletes the program that they go on with.
sub processes {
    return grep { in_data($_) && ( readlink("/proc/$_/exe") // '' ) =~ m{/postgres(?: \(deleted\))?$} }
        map { m{(\d+)$} } glob '/proc/[0-9]*';
}

sub recorded_pid {
    open my $file, '<', "$data/postmaster.pid" or return 0;
    return ( readline($file) // '' ) =~ /^(\d+)/ ? $1 : 0;
}

# The postmaster's pid; 0 where it doesn't run.
sub postmaster {
    my $pid = recorded_pid();
    return $pid && in_data($pid) ? $pid : 0;
}

sub is_stopped { return state( $_[0] ) =~ /^[Tt]$/ }

# What a process does, one letter (proc_pid_stat(5)).
sub state {
    my ($pid) = @_;
    open my $file, '<', "/proc/$pid/stat" or return '';
    return ( readline($file) // '' ) =~ /.*\) (\S)/ ? $1 : '';
}

sub kill_all {
    my $end = passed() + ( $_[0] // $KILL_S );
    while ( my @left = processes() ) {
        return 0 if passed() > $end;
        kill 'KILL', @left;
        sleep 0.02;
    }
    return 1;
}

sub control_state {
    my ($found) = qx{"$programs/pg_controldata" "$data" 2>/dev/null} =~ /^Database cluster state:\s+(.*?)\s*$/m;
    return $found // '';
}

# Says whether it has helped not long ago, and remembers that it helps now.
sub recently {
    my $age = age($stamp);
    mark($stamp);
    return $age < $AGAIN_S;
}

sub note {
    my ($text) = @_;
    system 'logger', '-p', 'daemon.warning', '-t', "pgsqlms($instance)", "WARNING: first aid: the server $text";
    return;
}

sub refuse {
    my ( $status, $text ) = @_;
    print STDERR "ocf-exit-reason:$text\n";
    note("can't be helped: $text");
    return $status;
}

1;
