# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# What all files of ocf:tuchanka:pgsqlms share: the parameters, the paths, and the readers of pg_control and /proc.
# "use Common" imports every name of this file. It loads no module, because a failover waits for each start of the agent.
package Common;
use strict;
use warnings;

$ENV{LC_ALL} = 'C';    # the agent parses the output of PostgreSQL's programs

# OCF's exit statuses, the states in pg_control.h, and Linux's values of what Errno, Fcntl and Socket define.
our ( $OK, $ERR_GENERIC, $ERR_ARGS, $ERR_UNIMPLEMENTED, $ERR_PERM, $ERR_INSTALLED ) = 0 .. 5;
our ( $NOT_RUNNING, $RUNNING_PRIMARY, $FAILED_PRIMARY ) = 7 .. 9;
our ( $STARTING, $SHUT_DOWN, $SHUT_DOWN_STANDBY, $SHUTTING_DOWN, $CRASH_RECOVERY, $ARCHIVE_RECOVERY, $IN_PRODUCTION ) = 0 .. 6;
our ( $ENOSPC, $LOCK_EX, $LOCK_NB, $AF_UNIX, $AF_INET, $SOCK_STREAM, $SOCK_DGRAM ) = ( 28, 2, 4, 1, 2, 1, 2 );
my ( $SOL_SOCKET, $SO_RCVTIMEO, $SO_SNDTIMEO ) = ( 1, 20, 21 );

# The parameters of the resource, with the defaults of metadata.xml.
our $RESOURCE = $ENV{OCF_RESOURCE_INSTANCE} // '';
our $INSTANCE = $RESOURCE =~ s/:.*//r;
our $NODE     = read_meta('on_node');
our $BINDIR   = $ENV{OCF_RESKEY_bindir}      || '/usr/bin';
our $CONFIG   = $ENV{OCF_RESKEY_pgdata}      || '/var/lib/pgsql/data';
our $DATA     = $ENV{OCF_RESKEY_datadir}     || $CONFIG;
our $SOCKETS  = $ENV{OCF_RESKEY_pghost}      || '/var/run/postgresql';
our $PORT     = $ENV{OCF_RESKEY_pgport}      || 5432;
our $USER     = $ENV{OCF_RESKEY_system_user} || 'postgres';

# The options of every connection. With any other search path, a role's own functions could run as the superuser.
our $OPTIONS = '-c search_path=pg_catalog,pg_temp -c role=none';

our ( $PID_FILE, $STANDBY_SIGNAL, $AUTO_CONF, $WAL, $STRAY_MARK, $STANDBY_MARK ) =
    map { "$DATA/$_" } qw(postmaster.pid standby.signal postgresql.auto.conf pg_wal tuchanka.promoted-by-hand tuchanka.standby);
our $ARCHIVE_PERMIT = "$DATA/tuchanka.archive-permit";
our $COLLATION_MARK = "$DATA.other-collation";
our ( $SOCKET, $SOCKET_LOCK ) = map { "$SOCKETS/.s.PGSQL.$PORT$_" } '', '.lock';
our ( $AID_STAMP, $HUNG_STAMP ) = map { "$SOCKETS/$RESOURCE.first-aid$_" } '', '.hung';
our $RUN = $ENV{TUCHANKA_RUN} // '/run/tuchanka';
our ( $LOCK_FILE, $PERMIT, $SUCCESSORS, $ALONE_MARK, $SLOTS_STAMP, $UNIT_FAILED, $SWITCHOVER_NOTE, $QUIET_MARK ) =
    map { "$RUN/$RESOURCE.$_" } qw(lock permit successors alone slots unit-failed switchover switchover.quiet);
our $AWAITED_MARK  = "$RUN/$INSTANCE.awaited";
our $SCORES_STAMP  = "$RUN/$RESOURCE.scores";
our $FAILOVER_NOTE = "$RUN/$RESOURCE.crash-failover";
our $DIVERGED_MARK = "$RUN/$RESOURCE.diverged";
our $SEAL_MARK     = "$RUN/sealed-$INSTANCE";
our $SEAL_OFFER    = "$RUN/$INSTANCE.offered";
our $CIB_FILE      = $ENV{TUCHANKA_CIB} // '/var/lib/pacemaker/cib/cib.xml';
our $PRIMARY_CONF  = ( $ENV{TUCHANKA_FOLLOWING}     // '/run/tuchanka-' ) . "$INSTANCE.primary.conf";
our $STANDBYS_CONF = ( $ENV{TUCHANKA_FOLLOWING}     // '/run/tuchanka-' ) . "$INSTANCE.standbys.conf";
our $IDENTITY_FILE = ( $ENV{TUCHANKA_IDENTITIES}    // '/var/lib/tuchanka/identity' ) . "/$INSTANCE";
our $STORAGE_NOTE  = ( $ENV{TUCHANKA_REJOIN}        // '/var/lib/tuchanka/rejoin' ) . '/storage-failed';
our $REFUSAL_NOTE  = ( $ENV{TUCHANKA_LAST_RECORDS}  // '/var/lib/tuchanka/last-record' ) . "/$INSTANCE";
our $SOLE_MARK     = ( $ENV{TUCHANKA_PAIR_KEPT}     // '/var/lib/tuchanka/pair' ) . "/$INSTANCE.sole";
our $PAIR_SETTINGS = ( $ENV{TUCHANKA_PAIR_SETTINGS} // '/etc/tuchanka/pair' ) . "/$INSTANCE.json";
our $PAIR_RUN      = $ENV{TUCHANKA_PAIR_RUN} // '/run/tuchanka-pair';
our $BEST_STANDBY  = 1000;    # a score; scores.pl lists the others
our $OVERRIDE_SCORE = 100_000;    # by which an administrator accepts a loss of commits
my $NICE = -10;

sub import {
    no strict 'refs';
    my $package = caller;
    *{"${package}::$_"} = *{"Common::$_"} for grep { !/^(?:BEGIN|import)$/ } keys %Common::;
    return;
}

sub is_among { my $value = shift; return scalar grep { $_ eq $value } @_ }
sub pause    { select undef, undef, undef, $_[0]; return }

sub read_clock { require Time::HiRes; return Time::HiRes::clock_gettime( Time::HiRes::CLOCK_MONOTONIC() ) }

# --- Pacemaker

sub read_meta         { return $ENV{"OCF_RESKEY_CRM_meta_$_[0]"} // '' }
sub read_notification { return read_meta('notify_type') . '-' . read_meta('notify_operation') }
sub is_promoted_role  { return is_among( read_meta('role'), qw(Promoted Master) ) }

# Returns the nodes on which this transition runs an operation, such as "promote", or that had a role before the transition.
# Only Pacemaker 2.0, in an adopted cluster, needs the old names of the roles.
sub list_nodes {
    my ($kind) = @_;
    my $old = { promoted => 'master', unpromoted => 'slave' }->{$kind} // $kind;
    return split ' ', read_meta("notify_${kind}_uname") || read_meta("notify_${old}_uname");
}

sub make_score_command { return ( qw(crm_attribute --quiet --lifetime=forever), "--node=$_[0]", "--name=master-$INSTANCE" ) }

# The only function of the agent that writes a score; undef deletes the score.
sub set_score { return system make_score_command( $_[0] ), defined $_[1] ? "--update=$_[1]" : '--delete' }

sub read_score {
    my $output = read_output( make_score_command( $_[0] ), '--query' );
    return $output =~ /^\+?INFINITY/m ? 1_000_000 : $output =~ /^(-?\d+)/m ? $1 : 0;
}

# A private attribute is not written to the CIB, and so starts no transition.
sub make_attribute_command { return ( qw(attrd_updater --private), "--name=$_[0]", "--node=$_[1]" ) }

# Returns an empty string if the node lacks the attribute, and undef if Pacemaker did not answer.
sub read_attribute {
    my $output = read_output( make_attribute_command(@_), '--query' );
    return $output =~ /value="([^"]*)"/ ? $1 : $output =~ /attribute does not exist/ ? '' : undef;
}

# With a kind of node/events/log.py, the line also goes to the node's event log.
sub log_warning {
    my ( $text, $kind ) = @_;
    return system 'logger', '-p', 'daemon.warning', '-t', "pgsqlms($RESOURCE)", "WARNING: $text" . ( $kind ? " [event: $kind]" : '' );
}

# Gives Pacemaker the reason for a failure, and returns the status.
sub report_failure {
    my ( $status, $reason ) = @_;
    print STDERR "ocf-exit-reason:$reason\n";
    return $status;
}

# Lets a child continue after the action has ended: Pacemaker waits for the action's output, and kills its process group.
sub detach {
    open STDIN,  '<', '/dev/null';
    open STDOUT, '>', '/dev/null';
    open STDERR, '>', '/dev/null';
    return setpgrp;
}

# --- Files and sockets

# Returns an empty string for a file that cannot be read.
sub read_file {
    open my $file, '<', $_[0] or return '';
    local $/;
    return readline($file) // '';
}

sub read_settings { return map { /^(\w+)=(.*?)\s*$/ } read_lines( $ENV{TUCHANKA_HELPERS_CONF} // '/etc/tuchanka/helpers.conf' ) }

sub read_lines   { return split /\n/, read_file( $_[0] ) }
sub find_parent  { return $_[0] =~ s{/[^/]*$}{}r }
sub measure_age  { return -e $_[0] ? time - ( stat _ )[9] : 'inf' }
sub touch_file   { return open( my $file, '>', $_[0] ) && utime undef, undef, $_[0] }
sub pack_address { return pack 'S a*', $AF_UNIX, "$_[0]\0" }

# Replaces a file atomically, and returns whether that succeeded. A mode overrides Pacemaker's umask.
sub replace_file {
    my ( $path, $text, $mode ) = @_;
    open my $file, '>', "$path.new" or return 0;
    chmod $mode, $file if $mode;
    print {$file} $text;
    return close($file) && rename "$path.new", $path;
}

# Makes an open file, and the directories that have a new entry for it, survive a power loss. Returns whether that succeeded.
sub sync_file {
    my ( $file, @directories ) = @_;
    require IO;    # has the two functions below, and loads faster than the modules that a method call would load
    return 0 if !( IO::Handle::flush($file) && IO::Handle::sync($file) );
    for my $path (@directories) {
        open my $directory, '<', "$path/." or return 0;
        IO::Handle::sync($directory) or return 0;
    }
    return 1;
}

# Limits each read and write on a socket to so many seconds; 0 is no limit.
sub set_timeout { setsockopt $_[0], $SOL_SOCKET, $_, pack 'l! l!', $_[1], 0 for $SO_RCVTIMEO, $SO_SNDTIMEO; return }

# --- The data directory

# Returns the first fields of pg_control, or none if it cannot be read. PostgreSQL itself verifies the checksum.
sub read_control {
    open my $file, '<:raw', "$DATA/global/pg_control" or return {};
    ( sysread( $file, my $head, 52 ) // 0 ) == 52 or return {};
    my %control;
    @control{qw(system state checkpoint redo timeline)} = unpack 'Q x8 l x12 Q Q L', $head;
    return \%control;
}

sub is_in_state { return is_among( read_control()->{state} // -1, @_ ) }
sub format_lsn  { return sprintf '%X/%X', $_[0] >> 32, $_[0] & 0xFFFFFFFF }
sub parse_lsn   { my ( $high, $low ) = map { hex } split m{/}, $_[0]; return $high << 32 | $low }

sub find_newest_timeline {
    opendir my $files, $WAL or return 0;
    my ($newest) = sort { $b <=> $a } map { /^([0-9A-F]{8})[0-9A-F]{16}$/ ? hex $1 : () } readdir $files;
    return $newest // 0;
}

# --- Processes

sub read_output { return join '', map { readline $_ } start_program(@_) }

# Returns the program's output as a handle.
sub start_program {
    my $pid = open( my $output, '-|' ) // return;
    if ( !$pid ) {
        open STDERR, '>&', \*STDOUT;    # attrd_updater reports there that an attribute is not set
        exec @_ or CORE::exit 1;
    }
    return $output;
}

# Returns the letter of a process's state (proc_pid_stat(5)).
sub read_state { return read_file("/proc/$_[0]/stat") =~ /.*\) (\S)/ ? $1 : '' }

sub read_recorded_pid { return read_file($PID_FILE) =~ /^(\d+)/ ? $1 : 0 }
sub read_title        { return read_file("/proc/$_[0]/cmdline") =~ s/[\0 ]+$//r }
sub list_children     { return split ' ', read_file("/proc/$_[0]/task/$_[0]/children") }

# Lets processes run before the work of a busy machine; 0 is the agent itself. Linux first shares the CPUs between sessions, and
# each process of the server leads its own session (sched(7), "The autogroup feature").
sub raise_priority {
    for my $pid (@_) {
        setpriority 0, $pid, $NICE;
        next if read_file("/proc/$pid/stat") !~ /\)(?: [^ )]+){3} $pid [^)]*\z/;
        open my $session, '>', "/proc/$pid/autogroup" or next;
        syswrite $session, $NICE;
    }
    return;
}

# A package upgrade deletes the program that a running server executes.
sub is_postgres { return ( readlink("/proc/$_[0]/exe") // '' ) =~ m{/postgres(?: \(deleted\))?$} }

# An exiting process loses its program first, then its memory and sockets, and then its working directory. 4 is PF_EXITING.
sub is_exiting { return read_file("/proc/$_[0]/stat") =~ /.*\)(?: \S+){6} (\d+)/s && $1 & 4 }

# Every process of the server has the data directory as its working directory, even after the postmaster has died.
sub select_server_processes {
    CORE::state $resolved = do { require Cwd; Cwd::abs_path($DATA) // $DATA };    # only once: the storage may hang later
    return grep { is_among( readlink("/proc/$_/cwd") // '', $resolved, "$resolved (deleted)" ) } @_;
}

sub list_server_processes { return select_server_processes( map { m{(\d+)$} } glob '/proc/[0-9]*' ) }

# Returns the postmaster's PID, or 0. After a crash, postmaster.pid may name any process.
sub find_postmaster { return ( select_server_processes( read_recorded_pid() ) )[0] // 0 }

# Whether the postmaster has completed its start. The eighth line is its status (pidfile.h).
sub is_serving { return ( ( read_lines($PID_FILE) )[7] // '' ) =~ /^(?:ready|standby)\b/ ? 1 : 0 }

1;
