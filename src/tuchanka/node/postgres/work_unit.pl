#!/usr/bin/perl
# Runs long work as a transient systemd unit, or as a detached process where systemd does not run.
#
# This file follows long_work.pl in one program. Arguments: a verb, the work's directory, options as KEY=VALUE.
#   start   starts the work unless the directory has running work, and continues as "follow"
#   follow  waits up to wait=SECONDS for the end of the work, and prints its state; "status" appears when it has ended
#   stop    ends the work, and waits for that
# For "start", this program follows a second time after __END__, and after that program's __END__ come the steps, one a
# line: "always" or "step", the user or "-", the input after "<", and the command, each word percent-encoded.
#
# The supervisor holds a lock on the file "running" for as long as it lives, and rewrites the file "state" every second.
use strict;
use warnings;
use Fcntl qw(:flock);
use POSIX ();

my ( $verb, $directory ) = @ARGV;
my $options = read_options(@ARGV);
my %option  = map { $_ => $options->{$_}[0] } keys %$options;

my $KEPT_BYTES      = 1 << 18;    # of the output's end
my $RATE_WINDOW_S   = 30;
my $LONGEST_PAUSE_S = 2;          # well below the timeouts of the programs' connections

my ( %state, %output, %highest, %moved, @samples );
my ( $began, $progressed, $sampled, $share, $debt, $stopping ) = ( 0, 0, 0, 0, 0, 0 );

sub now    { return 0 + ( split ' ', read_file('/proc/uptime') )[0] }
sub pause  { select undef, undef, undef, $_[0]; return }
sub encode { return $_[0] =~ s/([^ -\$&-~])/sprintf '%%%02X', ord $1/ger }
sub decode { return $_[0] =~ s/%([0-9A-F]{2})/chr hex $1/ger }
sub sum    { my $sum = 0; $sum += $_ for @_; return $sum }

sub write_file {
    my ( $name, $text ) = @_;
    open my $file, '>', "$directory/$name.new" or return 0;
    return ( print {$file} $text ) && close($file) && rename "$directory/$name.new", "$directory/$name";
}

sub take_lock {
    open my $file, '>>', "$directory/$_[0]" or die "$directory/$_[0]: $!\n";
    flock $file, LOCK_EX or die "$directory/$_[0]: $!\n";
    return $file;
}

sub is_running {
    open my $file, '<', "$directory/running" or return 0;
    return !flock $file, LOCK_SH | LOCK_NB;
}

# --- The supervisor

# A full /run is no reason to end the work: the next write may succeed.
sub write_state {
    return write_file( 'state', join '', map { "$_=" . encode( $state{$_} ) . "\n" } sort keys %state );
}

# pg_basebackup and pg_rewind report kilobytes, pgBackRest a percentage after each file.
sub take_line {
    my ( $stream, $line ) = @_;
    if ( $line =~ m{^\s*(\d+)/(\d+) kB} ) {
        @state{qw(done total reported phase)} = ( $1 * 1024, $2 * 1024, 1, '' );
    }
    elsif ( $line =~ /\bP\d+ +(?:DETAIL|INFO): / ) {
        $share = $1 / 100 if $line =~ /, ([\d.]+)%\)/;
    }
    else {
        $output{$stream} .= $line;
        $output{$stream} = substr $output{$stream}, -$KEPT_BYTES if length $output{$stream} > 2 * $KEPT_BYTES;
        $state{phase} = substr $1 =~ s/\s+/ /gr, 0, 60 if $line =~ /^([A-Za-z].*\S)/;
    }
    return;
}

sub find_workers {
    my ( $processes, $child ) = @_;
    return grep { $processes->{$_}{name} eq ( $option{program} // '' ) } with_descendants( $processes, $child );
}

# Returns the bytes that the workers have moved since the last call.
sub count_moved {
    my $before = sum( values %moved );
    for my $pid (@_) {
        my $bytes = read_io( $pid, 1 )->{ $option{counter} };
        $moved{$pid} = $bytes if $bytes > ( $moved{$pid} // 0 );
    }
    return sum( values %moved ) - $before;
}

sub estimate_bytes {
    my $moved = sum( values %moved );
    $state{total} = int( $moved / $share ) if !$option{total} && $share > 0.01;
    my $done = $share * $state{total} > $moved ? int( $share * $state{total} ) : $moved;
    $state{done} = $state{total} && $done > $state{total} ? $state{total} : $done;
    return;
}

sub take_sample {
    my ($processes) = @_;
    my $selection = $options->{server} ? { server => $options->{server} } : { mark => [ $option{id} ] };
    estimate_bytes() unless $state{reported};
    my %steps = ( measure_work( $processes, $selection ), done => $state{done} >> 20 );
    $sampled = now();
    for my $name ( grep { $steps{$_} > ( $highest{$_} // 0 ) } keys %steps ) {
        ( $highest{$name}, $progressed ) = ( $steps{$name}, $sampled );
    }
    @samples = () if @samples && !( $samples[-1][1] && $samples[-1][1] <= $state{done} );
    push @samples, [ $sampled, $state{done} ];
    shift @samples while @samples > 2 && $sampled - $samples[0][0] > $RATE_WINDOW_S;
    my $seconds = $sampled - $samples[0][0];
    $state{rate} = $seconds ? int( ( $state{done} - $samples[0][1] ) / $seconds ) : 0;
    @state{qw(elapsed idle)} = map { int( $sampled - $_ ) } $began, $progressed;
    $state{failure} = 'stalled' if $sampled - $progressed > $option{still};
    write_state();
    return;
}

# For programs without a rate limit of their own: they are stopped until the average is below the limit again.
sub throttle {
    my ( $bytes, $seconds, @workers ) = @_;
    $debt += $bytes - $seconds * $option{limit};
    $debt = -$option{limit} if $debt < -$option{limit};
    return if $debt <= 0;
    my $due = $debt / $option{limit};
    kill STOP => @workers;
    pause( $due < $LONGEST_PAUSE_S ? $due : $LONGEST_PAUSE_S );
    kill CONT => @workers;
    return;
}

sub kill_processes {
    for ( 1 .. 100 ) {
        my $processes = list_processes();
        kill KILL => grep { $processes->{$_}{state} ne 'Z' } find_marked( $processes, $option{id} ) or last;
        pause(0.05);
    }
    return;
}

sub spawn {
    my ( $user, $input, @command ) = @_;
    unshift @command, 'setpriv', "--reuid=$user", '--regid=' . ( getpwnam $user )[3], '--init-groups' if $user ne '-' && !$>;
    write_file( 'input', $input ) or die "$directory/input: $!\n";
    open my $given, '<', "$directory/input" or die "$directory/input: $!\n";
    unlink "$directory/input";
    pipe( my $stdout, my $to_stdout ) && pipe( my $stderr, my $to_stderr ) or die "pipe: $!\n";
    my $child = fork // die "fork: $!\n";
    return ( $child, stdout => $stdout, stderr => $stderr ) if $child;
    open( STDIN, '<&', $given ) && open( STDOUT, '>&', $to_stdout ) && open( STDERR, '>&', $to_stderr ) or POSIX::_exit(126);
    umask 022;
    local $ENV{TUCHANKA_WORK} = $option{id};
    exec { $command[0] } @command or print STDERR "error: $command[0]: $!\n";
    return POSIX::_exit(127);
}

# Returns whether a pipe had something to read.
sub read_pipes {
    my ( $pipes, $partial, $seconds ) = @_;
    my $ready = '';
    vec( $ready, fileno $_, 1 ) = 1 for values %$pipes;
    select( $ready, undef, undef, %$pipes ? $seconds : $seconds / 50 ) > 0 or return 0;
    for my $stream ( grep { vec $ready, fileno $pipes->{$_}, 1 } keys %$pipes ) {
        delete $pipes->{$stream} unless sysread $pipes->{$stream}, $partial->{$stream}, 1 << 16, length $partial->{$stream};
        take_line( $stream, $1 ) while $partial->{$stream} =~ s/\A([^\r\n]*[\r\n])//;
    }
    return 1;
}

# Returns the exit status. A step of the cleanup also runs after the work was stopped.
sub run_step {
    my ( $is_cleanup, @step )  = @_;
    my ( $child,      %pipes ) = spawn(@step);
    my ( $listed, $counted, @workers ) = ( 0, now() );
    my %partial = ( stdout => '', stderr => '' );
    my $every_s = $option{throttle} ? 0.1 : 1;
    until ( waitpid $child, POSIX::WNOHANG() ) {
        read_pipes( \%pipes, \%partial, $option{throttle} ? 0.01 : 0.2 );
        my $now = now();
        if ( $now - ( $option{throttle} ? $listed : $sampled ) >= $every_s ) {
            my $processes = list_processes();
            ( $listed, @workers ) = ( $now, find_workers( $processes, $child ) );
            $debt += count_moved(@workers);
            take_sample($processes) if $now - $sampled >= 1;
        }
        throttle( count_moved(@workers), $now - $counted, @workers ) if $option{throttle};
        $counted = $now;
        $state{failure} ||= 'stopped' if $stopping;
        kill_processes() if $state{failure} && !$is_cleanup;
    }
    my $status = $? & 127 ? 128 + ( $? & 127 ) : $? >> 8;
    1 while read_pipes( \%pipes, \%partial, 0 );
    take_line( $_, $partial{$_} ) for keys %partial;
    return $status;
}

sub supervise {
    local @SIG{qw(TERM INT HUP)} = ( sub { $stopping = 1 } ) x 3;
    my $running = take_lock('running');
    ( $began, $progressed, $sampled ) = ( now() ) x 3;
    %output = ( stdout => '', stderr => '' );
    %state  = ( done => 0, pid => $$, map { $_ => $option{$_} } qw(id key kind instance limit total) );
    $state{stop} = $option{unit} ? "systemctl stop $option{unit}" : "kill $$";
    write_state() or die "$directory/state: $!\n";
    my ( $status, $number ) = ( 0, 0 );
    while ( my $line = readline 'DATA' ) {
        my ( $when, $user, $input, @command ) = map { decode($_) } split / /, $line =~ s/\n//r, -1;
        $number++;
        $state{failure} ||= 'stopped' if $stopping && $when ne 'always';
        next if ( $status || $state{failure} ) && $when ne 'always';
        my $ended = run_step( $when eq 'always', $user, substr( $input, 1 ), @command );
        ( $status, $state{step} ) = ( $ended, $number ) if $ended && !$status;
    }
    $status ||= 1 if $state{failure};
    kill_processes() if $status;
    %state = ( %state, %output, status => $status );
    write_state() or die "$directory/state: $!\n";
    return;
}

# --- The client

# Without systemd the work has a session of its own. The caller's environment has a mark by which it would be killed.
sub launch {
    my @command = ( $^X, "$directory/program.pl", 'supervise', @ARGV[ 1 .. $#ARGV ] );
    local %ENV = ( PATH => $ENV{PATH}, LANG => 'C.UTF-8' );
    if ( -d '/run/systemd/system' && !$> ) {
        my @properties = ( 'OOMPolicy=continue', 'TasksMax=infinity', "KillMode=$option{kill_mode}" );
        my @run = ( 'systemd-run', '--quiet', '--collect', "--unit=$option{unit}", '--setenv=LANG=C.UTF-8' );
        push @run, "--description=tuchanka: $option{kind} of $option{instance}", map { "--property=$_" } @properties;
        system( @run, '--', @command ) == 0 or die "error: systemd-run can't start the unit $option{unit}\n";
        return;
    }
    return if fork // die "fork: $!\n";
    POSIX::setsid();
    open( STDIN, '<', '/dev/null' ) && open( STDOUT, '>', "$directory/errors" ) && open( STDERR, '>&', \*STDOUT ) && chdir '/'
      or POSIX::_exit(126);
    exec $^X, grep { !/^unit=/ } @command[ 1 .. $#command ] or POSIX::_exit(127);
}

sub start_work {
    -d $_ or mkdir $_ or -d $_ or die "$_: $!\n" for $directory =~ s{/[^/]*$}{}r, $directory;
    my $starting = take_lock('starting');
    return if is_running();
    unlink "$directory/state";
    write_file( 'program.pl', do { local $/; readline 'DATA' } ) or die "$directory/program.pl: $!\n";
    launch();
    my $deadline = now() + $option{patience};
    pause(0.005) until -e "$directory/state" || now() > $deadline;
    -e "$directory/state" or die "error: the unit $option{unit} did not start\n";
    return;
}

sub wait_for_end {
    my $deadline = now() + $_[0];
    pause(0.01) while is_running() && now() < $deadline;
    return !is_running();
}

sub stop_work {
    my %running = read_file("$directory/state") =~ /^(\w+)=(.*)$/mg;
    kill TERM => $running{pid} if is_running();
    wait_for_end( $option{patience} ) or die "error: the work in $directory does not stop\n";
    return;
}

umask 077;
if ( $verb eq 'supervise' ) {
    supervise();
    exit;
}
start_work() if $verb eq 'start';
stop_work()  if $verb eq 'stop';
my $has_ended = wait_for_end( $option{wait} // 0 );
print 'running=', $has_ended ? 0 : 1, "\n", read_file("$directory/state");
