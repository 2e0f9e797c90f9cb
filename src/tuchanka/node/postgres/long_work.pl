#!/usr/bin/perl
# Measures how much work processes have done. It uses only modules of perl-base.
#
# "measure KEY=VALUE ..." prints a line "NAME STEPS" for each process that the arguments select:
#   mark=TEXT      processes with TUCHANKA_WORK=TEXT in their environment, and their descendants
#   command=REGEX  processes with such a command line, and their descendants
#   pid=NUMBER     this process
#   server=DATA    the server of this data directory, but only while it starts, recovers or stops
# The work makes progress while the sum of each name's highest value grows.
use strict;
use warnings;

# The least that counts as a step: a program that only waits also polls, and answers keepalives.
my ( $STEP_BYTES, $STEP_TICKS ) = ( 1 << 20, 100 );

# Returns an empty string for a file that is missing: processes end at any moment.
sub read_file {
    open my $file, '<', $_[0] or return '';
    local $/;
    return <$file> // '';
}

sub read_options {
    my %options;
    /^(\w+)=(.*)/s and push @{ $options{$1} }, $2 for @_;
    return \%options;
}

sub list_processes {
    my %processes;
    opendir my $proc, '/proc' or die "/proc: $!\n";
    for my $pid ( grep { /^\d+$/ && $_ != $$ } readdir $proc ) {
        my ( $name, $rest ) = read_file("/proc/$pid/stat") =~ /\((.*)\) (.*)/s or next;
        my @stat = split ' ', $rest;
        $processes{$pid} = { name => $name, state => $stat[0], parent => $stat[1], ticks => $stat[11] + $stat[12] };
    }
    return \%processes;
}

sub with_descendants {
    my ( $processes, @found ) = @_;
    my ( %children, %seen );
    push @{ $children{ $processes->{$_}{parent} } }, $_ for keys %$processes;
    while ( defined( my $pid = shift @found ) ) {
        push @found, @{ $children{$pid} // [] } unless $seen{$pid}++;
    }
    return grep { $processes->{$_} } keys %seen;
}

sub find_marked {
    my ( $processes, $mark ) = @_;
    my @marked = grep { index( "\0" . read_file("/proc/$_/environ"), "\0TUCHANKA_WORK=$mark\0" ) >= 0 } keys %$processes;
    return with_descendants( $processes, @marked );
}

sub read_command { return read_file("/proc/$_[0]/cmdline") =~ tr/\0/ /r }

# A process's own file includes its children that have ended; the file of its first thread does not.
sub read_io {
    my ( $pid, $alone ) = @_;
    return { rchar => 0, wchar => 0, read_file( $alone ? "/proc/$pid/task/$pid/io" : "/proc/$pid/io" ) =~ /^(\w+): (\d+)/mg };
}

sub count_steps {
    my ( $io, $ticks ) = @_;
    return int( ( $io->{rchar} + $io->{wchar} ) / $STEP_BYTES ) + int( $ticks / $STEP_TICKS );
}

# A process that waits for the disk makes progress while the kernel's unwritten pages reach new lows.
sub measure_flush {
    my ( $name, $steps ) = @_;
    my %kb = ( Dirty => 0, Writeback => 0, read_file('/proc/meminfo') =~ /^(Dirty|Writeback): +(\d+)/mg );
    return ( "flush-$name-$steps" => ( 1 << 24 ) - ( ( $kb{Dirty} + $kb{Writeback} ) >> 10 ) );
}

# Processes are named by their role, so that a server that crashes again and again makes no progress. A process whose
# title names a WAL segment is measured by that: it reads and computes also while it retries one segment.
sub measure_server {
    my ( $processes, $data ) = @_;
    my ( $postmaster, $status ) = ( split /\n/, read_file("$data/postmaster.pid") )[ 0, 7 ];
    return () if !$postmaster || ( $status // '' ) =~ /^ready/;
    my %steps;
    for my $pid ( grep { $processes->{$_}{parent} eq $postmaster } keys %$processes ) {
        my ( $role, $doing ) = read_command($pid) =~ /: (startup|checkpointer|walsender|archiver)\b(.*)/ or next;
        my $name = "$role-" . unpack '%32C*', $data;
        if ( $doing =~ /\b[0-9A-F]{8}([0-9A-F]{8})([0-9A-F]{8})\b/ ) {
            $steps{"$name-segment"} = hex($1) * 4096 + hex($2);
            next;
        }
        $steps{$name} += count_steps( read_io( $pid, 1 ), $role eq 'walsender' ? 0 : $processes->{$pid}{ticks} );
        %steps = ( %steps, measure_flush( $name, $steps{$name} ) ) if $processes->{$pid}{state} eq 'D';
    }
    return %steps;
}

sub measure_work {
    my ( $processes, $options ) = @_;
    my @pids = grep { $processes->{$_} } @{ $options->{pid} // [] };
    push @pids, find_marked( $processes, $_ ) for @{ $options->{mark} // [] };
    for my $pattern ( @{ $options->{command} // [] } ) {
        push @pids, with_descendants( $processes, grep { read_command($_) =~ /^\S*$pattern/ } keys %$processes );
    }
    my %steps = map { measure_server( $processes, $_ ) } @{ $options->{server} // [] };
    for my $pid (@pids) {
        $steps{$pid} = count_steps( read_io($pid), $processes->{$pid}{ticks} );
        %steps = ( %steps, measure_flush( $pid, $steps{$pid} ) ) if $processes->{$pid}{state} eq 'D';
    }
    return %steps;
}

if ( ( $ARGV[0] // '' ) eq 'measure' ) {
    my %steps = measure_work( list_processes(), read_options(@ARGV) );
    print "$_ $steps{$_}\n" for sort keys %steps;
    exit;
}
