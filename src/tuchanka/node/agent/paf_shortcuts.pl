# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# What ocf:tuchanka:pgsqlms has PAF do in a quicker way while a failover or a switchover waits for it; patch_paf.pl says
# where. What is called here without a definition is PAF's.
use strict;
use warnings;

# What the module Socket would say on Linux; to load it takes longer than a question does.
my ( $AF_UNIX, $SOCK_DGRAM ) = ( 1, 2 );

# The attributes of an election, set and deleted by PAF, and noted: an empty note says that one is unset. A note is younger
# than what it says, which removes it first. Whatever may come between an election and its promotion removes the others.
sub tuchanka_set {
    my ( $place, $name, $value ) = @_;
    unlink "$place.attribute.$name";
    tuchanka_paf_set( $name, $value );
    return tuchanka_note( $place, $name, $value );
}

sub tuchanka_delete {
    my ( $place, $name ) = @_;
    my $known = tuchanka_known( $place, $name );
    return if defined $known && $known eq '';
    unlink "$place.attribute.$name";
    tuchanka_paf_delete($name) if _get_priv_attr($name) ne '';
    return tuchanka_note( $place, $name, '' );
}

sub tuchanka_note {
    my ( $place, $name, $value ) = @_;
    open my $note, '>', "$place.attribute.new" or return;
    print {$note} $value;
    close $note and rename "$place.attribute.new", "$place.attribute.$name";
    return;
}

sub tuchanka_known {
    my ( $place, $name ) = @_;
    open my $note, '<', "$place.attribute.$name" or return;
    return do { local $/; <$note> } // '';
}

# What an election has set is asked for where a start, a stop or a monitor lies between it and a promotion.
sub tuchanka_forget_election {
    my ($place) = @_;
    return unlink grep { -s } map { "$place.attribute.$_" } qw(lsn_location nodes recover_master cancel_switchover);
}

# A demotion, and Pacemaker promotes another node next, which it does only with a score above 0.
sub tuchanka_moves { return $ARGV[0] eq 'demote' && ( $ENV{OCF_RESKEY_CRM_meta_notify_promote_uname} // '' ) =~ /\w/ }

# A position in the log as PAF compares them: a number of bytes.
sub tuchanka_decimal {
    my ( $high, $low ) = map { hex } split m{/}, $_[0];
    return $high << 32 | $low;
}

sub tuchanka_stops_next {
    my ( $here, $stop ) = map { $ENV{"OCF_RESKEY_CRM_meta_$_"} // '' } qw(on_node notify_stop_uname);
    return grep { $_ eq $here } split ' ', $stop;
}

# The words of a pg_ctl(1) that stops, promotes or looks, with the folder of the data; a start needs the configuration.
sub tuchanka_where {
    my ( $data, @words ) = @_;
    return @words if $words[0] !~ m{/pg_ctl$} || $words[-1] !~ /^(?:stop|promote|status)$/;
    return map { $_ && $words[ $_ - 1 ] eq '--pgdata' ? $data : $words[$_] } 0 .. $#words;
}

# In place of system() where OCF_Functions.pm calls logger(1): says the same to the journal itself, where it can.
sub tuchanka_system {
    my ( $program, @words ) = @_;
    my %levels = ( err => 3, warning => 4, notice => 5, info => 6, debug => 7 );
    my ( $tag, $level, $message ) = @words[ 1, 3, 4 ];
    if ( $program eq 'logger' && @words == 5 && $level =~ /^daemon\.(\w+)$/ && $levels{$1} ) {
        my $text = '<' . ( 3 * 8 + $levels{$1} ) . ">$tag: $message";
        my $file = tuchanka_address( $ENV{TUCHANKA_LOG} // '/dev/log' );
        my $log;
        return 0 if socket( $log, $AF_UNIX, $SOCK_DGRAM, 0 ) && connect( $log, $file ) && syswrite $log, $text;
    }
    return CORE::system $program, @words;
}

sub tuchanka_waits { return $_[0] =~ m{/pg_ctl$} && $_[-1] =~ /^(?:stop|promote)$/ && grep { $_ eq '-w' } @_ }

# As "pg_ctl --wait", but a hundred looks a second. With $tuchanka_hands_over it returns once the WAL has left the server.
our $tuchanka_hands_over;

sub tuchanka_pg_ctl {
    my ( $data, @words ) = @_;
    my $seconds = "@words" =~ /--timeout (\d+)/ ? $1 : $ENV{PGCTLTIMEOUT} // 60;
    my $status  = _runas( map { $_ eq '-w' ? '-W' : $_ } @words );
    my ( $end, $looks ) = ( time + $seconds, 0 );
    until ( $status != 0 || tuchanka_is_done( $data, $words[-1] ) ) {
        last if $tuchanka_hands_over && tuchanka_has_sent_all($data);

        # A standby that can't be promoted ends instead.
        return 1 if time > $end || $words[-1] eq 'promote' && tuchanka_is_done( $data, 'stop' );
        tuchanka_hang_up($data) if $words[-1] eq 'stop' && ++$looks > 50;
        select undef, undef, undef, 0.01;
    }
    return $status;
}

# Whether the server has written its shutdown checkpoint, and no process is left that sends or archives WAL. The postmaster
# then still has to free the shared memory, which takes longer the more of it was used.
sub tuchanka_has_sent_all {
    my ($data) = @_;
    return 0 if tuchanka_state($data) != 1;
    my ( $pid, @children ) = tuchanka_list_children($data) or return 0;
    return !grep { tuchanka_command($_) =~ /: (?:walsender|archiver|checkpointer)\b/ } @children;
}

# Waits until that postmaster has gone, so that the standby can start; the start reports one that has not.
sub tuchanka_wait_for_exit {
    my ($data) = @_;
    my $end = time + 600;
    until ( !$tuchanka_hands_over || tuchanka_is_done( $data, 'stop' ) || time > $end ) {
        tuchanka_hang_up($data);
        select undef, undef, undef, 0.05;
    }
    return;
}

# The postmaster, and then its children.
sub tuchanka_list_children {
    open my $file, '<', "$_[0]/postmaster.pid" or return;
    my ($pid) = ( readline($file) // '' ) =~ /^(\d+)/ or return;
    open my $children, '<', "/proc/$pid/task/$pid/children" or return;
    return ( $pid, split ' ', readline($children) // '' );
}

# Who connects while the server starts or stops is to be refused, once it has said who it is. One that says nothing, because
# the address that it connected to has moved meanwhile, would keep a server before version 18 from its end until
# authentication_timeout. Its process is told to end, as fast shutdown tells all others: it still has the postmaster's
# command line.
sub tuchanka_hang_up {
    my ( $pid, @children ) = tuchanka_list_children(@_) or return;
    my $own = tuchanka_command($pid);
    return kill 'TERM', grep { $own ne '' && tuchanka_command($_) eq $own } @children;
}

sub tuchanka_command {
    open my $file, '<', "/proc/$_[0]/cmdline" or return '';
    return readline($file) // '';
}

# As pg_ctl(1), which goes on by itself, but a hundred looks a second: the postmaster's file, written since, says so.
sub tuchanka_start {
    my ( $data, @words ) = @_;
    require POSIX;
    require Time::HiRes;
    my $began = Time::HiRes::time() - 0.01;
    my $pid   = fork // return _runas(@words);
    POSIX::_exit( _runas(@words) ) if !$pid;
    until ( waitpid $pid, POSIX::WNOHANG() ) {
        my $file = "$data/postmaster.pid";
        my $written = ( Time::HiRes::stat($file) )[9] // 0;
        return 0 if $written >= $began && tuchanka_serves($file);
        select undef, undef, undef, 0.01;
    }
    return $? >> 8;
}

# The eighth line says "ready", or "standby" (pidfile.h of PostgreSQL).
sub tuchanka_serves {
    open my $file, '<', $_[0] or return 0;
    my @lines = readline $file;
    return @lines > 7 && $lines[7] =~ /^(?:ready|standby)\b/ && $lines[0] =~ /^(\d+)/ && -e "/proc/$1";
}

# Stopped: the postmaster's file is gone, or the process. Promoted: the control file says that it is in production.
sub tuchanka_is_done {
    my ( $data, $verb ) = @_;
    return tuchanka_state($data) == 6 if $verb eq 'promote';
    open my $file, '<', "$data/postmaster.pid" or return 1;
    return ( readline($file) // '' ) =~ /^(\d+)/ && !-e "/proc/$1";
}

1;
