# Decision tables for the shipped Perl files, without a server, another program or a real clock.
#
#   table FUNCTION => { what all rows are given }, [ behaviour, expected outcome, what this row is given ... ], ...
#
# Each row runs in its own process and directory. The keys of what is given are:
#
#   args        the function's arguments
#   acts        the functions whose calls belong to the outcome; NAME() includes the arguments
#   before      code that runs before the function
#   a/path      a file: its text, [ text, age in seconds ], or undef for none; proc/ stands for /proc/
#   NAME        an environment variable; meta_NAME is OCF_RESKEY_CRM_meta_NAME
#   function    what the function returns instead: a value, code, or [ successive answers ], of which the last is repeated;
#               "output" is what other programs print
#
# The outcome lists the calls, then "= result" or "exit status", the files written (+) and removed (-), and what was said on
# standard error. In the expected outcome, * is any text without a comma. Only failed rows are printed.
package Table;
use strict;
use warnings;
use Cwd ();
use Exporter 'import';
use Fcntl       ();
use IO::File    ();
use POSIX       ();
use Time::HiRes ();
no warnings qw(once redefine prototype);
no strict 'refs';

our @EXPORT  = qw(subject table list control);
our $SOURCES = shift @ARGV;
push @INC, $SOURCES;
my ( $file, $package, %common, %given, %acts, %files, @outcome, $row );
my $leave = \&POSIX::_exit;
my ( $rows, $failures, $calls, $passed_s, $MOST_CALLS ) = ( 0, 0, 0, 0, 20_000 );
my %BUILT_IN = ( fork => 77, waitpid => 77, flock => 1, kill => 1, system => 0, output => '', getpriority => 0,
    map { $_ => undef } qw(chdir readlink alarm setpgrp setpriority pause exec) );

# Names the file under test, its package, and what all of its tables are given.
sub subject { ( $file, $package, %common ) = @_; return }

sub list { my @values = @_; return sub { wantarray ? @values : $values[-1] } }

# A pg_control of the database system 7 on timeline 1.
sub control { return ( 'data/global/pg_control' => pack 'Q x8 l x12 Q Q L', 7, $_[0], $_[1] // 100, $_[2] // $_[1] // 100, 1 ) }

sub call {
    my $name = shift;
    if ( ++$calls > $MOST_CALLS ) { @outcome = 'endless'; report() }
    push @outcome, $acts{$name} ? "$name(@_)" : $name if exists $acts{$name};
    my $answer = $given{$name};
    $answer = @{$answer} > 1 ? shift @{$answer} : $answer->[0] if ref $answer eq 'ARRAY';
    return ref $answer eq 'CODE' ? $answer->(@_) : $answer;
}

sub pause { $passed_s += $_[0]; return call( 'pause', @_ ) }

sub replace_built_ins {
    for my $name ( qw(waitpid flock kill system chdir readlink alarm setpgrp getpriority setpriority), exists $given{syswrite} ? 'syswrite' : () ) {
        *{"CORE::GLOBAL::$name"} = sub { call( $name, @_ ) };
    }
    *CORE::GLOBAL::fork         = sub () { call('fork') };
    *CORE::GLOBAL::time         = sub () { $^T + int $passed_s };
    *CORE::GLOBAL::readpipe     = sub { my $text = call( 'output', @_ ); wantarray ? split /^/, $text : $text };
    *CORE::GLOBAL::select       = sub { defined $_[0] ? CORE::select( $_[0], undef, undef, 0 ) : pause( $_[3] ) };
    *CORE::GLOBAL::sleep        = *Time::HiRes::sleep = \&pause;
    *Time::HiRes::clock_gettime = sub { $passed_s };
    *POSIX::_exit               = sub { exit $_[0] };
    *CORE::GLOBAL::exec         = sub { push @outcome, "exec(@_)"; report() };
    *CORE::GLOBAL::open         = sub (*;$@) {
        my ( $handle, $mode, @words ) = @_;
        return 1 if defined $handle && $handle =~ /^STD/;
        return CORE::open( $_[0], '<', \call( 'output', @words ) ) && ( @words || call('fork') ) if $mode eq '-|';
        return CORE::open( $_[0], $mode, $words[0] =~ s{^/proc/}{proc/}r );
    };
    return;
}

sub write_file {
    my ( $path, $text, $age_s ) = @_;
    mkdir $` while $path =~ m{/}g;
    open my $handle, '>', $path or die "$path: $!";
    print {$handle} $text;
    close $handle;
    return utime( ( $^T - ( $age_s // 0 ) ) x 2, $path );
}

sub read_file { open my $handle, '<', $_[0] or die "$_[0]: $!"; return join '', readline $handle }

sub read_tree {
    opendir my $directory, $_[0] or return -f $_[0] ? ( substr( $_[0], 2 ) => read_file( $_[0] ) ) : ();
    return map { read_tree("$_[0]/$_") } grep { !/^(?:\.\.?|stderr|agent)$/ } readdir $directory;
}

sub run_row {
    my ($function) = @_;
    mkdir $rows and chdir $rows and open STDERR, '>', 'stderr' or die "cannot prepare the row: $!";
    mkdir $_ for qw(data run);
    $^T   = time;
    %acts = map { /^([\w:]+)(\(\))?$/ } split ' ', delete $given{acts} // '';
    my ( $arguments, $before ) = delete @given{qw(args before)};
    %ENV = ( OCF_RESOURCE_INSTANCE => 'db', OCF_RESKEY_CRM_meta_on_node => 'a', OCF_RESKEY_pghost => 'run', OCF_RESKEY_pgport => 5432 );
    @ENV{qw(OCF_RESKEY_datadir OCF_RESKEY_pgdata OCF_RESKEY_system_user)} = ( 'data', 'data', scalar getpwuid $> );
    $ENV{"TUCHANKA_$_"} = lc for qw(RUN IDENTITIES LAST_RECORDS PAIR_KEPT PAIR_RUN PAIR_SETTINGS LOG);
    for my $key ( grep { m{/|^meta_|^[A-Z]+_} } keys %given ) {
        my $value = delete $given{$key} // next;
        if ( $key =~ m{/} ) { write_file( $key, ref $value ? @{$value} : $value ) }
        else                { $ENV{ $key =~ s/^meta_/OCF_RESKEY_CRM_meta_/r } = $value }
    }
    replace_built_ins();
    if ($package) {
        require $_ for 'server.pl', $file;
        for my $name ( grep { !exists $BUILT_IN{$_} } keys %given, keys %acts ) {
            *{ $name =~ /::/ ? $name : "${package}::$name" } = sub { call( $name, @_ ) };
        }
    }
    $before->() if $before;
    %files = read_tree('.');
    $?     = 0;
    my @result = &{ ref $function ? $function : "${package}::$function" }( @{ $arguments // [] } );
    push @outcome, join ' ', '=', grep { length } @result;
    return report();
}

sub report {
    my %now = read_tree('.');
    push @outcome, map { "+$_" } grep { !exists $files{$_} || $files{$_} ne $now{$_} } sort keys %now;
    push @outcome, map { "-$_" } grep { !exists $now{$_} } sort keys %files;
    STDERR->flush;
    push @outcome, map { "says $_" } split /\n/, read_file('stderr');
    my ( $behaviour, $expected ) = @{$row};
    my $found   = join ', ', map { tr/,\n/; /r } @outcome;
    my $pattern = join '[^,]*', map { quotemeta } split /\*/, $expected, -1;
    my $differs = $found !~ /^$pattern\z/;
    syswrite STDOUT, "$behaviour\n  expected: $expected\n     found: $found\n" if $differs;
    return $leave->( $differs ? 1 : 0 );
}

sub table {
    my ( $function, $shared, @rows ) = @_;
    for my $next (@rows) {
        $rows++;
        my $pid = fork // die "cannot fork: $!";
        if ( !$pid ) {
            ( $row, %given ) = ( $next, %BUILT_IN, %common, %{$shared}, @{$next}[ 2 .. $#{$next} ] );
            run_row($function);
        }
        waitpid $pid, 0;
        $failures++ if $?;
    }
    return;
}

END {
    if ($row) { push @outcome, "exit $?"; report() }
    $? ||= $failures ? 1 : 0;
}

1;
