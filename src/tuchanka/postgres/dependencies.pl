# Lists what a server's databases and settings need outside its data directory, and whether this machine has it.
#
#   read PSQL SOCKETS PORT SECONDS all|changed    asks the server, and its databases for about so many seconds
#   find PG_CONFIG [KIND NAME]...                 only looks for these things
#
# It prints a line "KIND NAME USER PATH CHECKSUM" for each, without a path if it is missing, and at last a line
# "unread COUNT REASON" about the databases. Before those, "damaged NAME" is a database whose own files can't be read.
# Fields are percent-encoded. It needs only the modules of perl-base.
#
# Each database costs a connection. So "changed" reads the databases whose catalog files have changed, which shows after
# the next checkpoint, and a few others in turn. It keeps the answers in pg_stat_tmp, which no backup or rewind copies.
use strict;
use warnings;
use POSIX ();

my ($IN_TURN, $AT_ONCE, $ANSWER_S) = (8, 4, 10);

# A value in a file counts even if it awaits a restart.
my $OF_SERVER = <<'SQL';
with own as (
  select lower(name) as name, coalesce(filed.setting, reset_val) as value from pg_settings left join (
      select distinct on (1) lower(name) as key, setting from pg_file_settings order by 1, seqno desc) filed
    on key = lower(name) and source <> 'command line'),
enabled as (select name from own where lower(value) not in ('off', 'false', 'no', '0')),
settings as (
  select name, value from own union
  select lower(split_part(entry, '=', 1)), substr(entry, strpos(entry, '=') + 1)
    from pg_db_role_setting, unnest(setconfig) entry)
select 'setting', name, value from settings where value <> '' and case
    when name ~ '^ssl_.*(file|dir|command)$' then 'ssl' in (table enabled)
    when name ~ '^archive_(command|library)$' then 'archive_mode' in (table enabled)
    when name = 'log_directory' then 'logging_collector' in (table enabled)
    else name ~ '^lc_|_preload_libraries$|^(oauth_validator_libraries|krb_server_keyfile|unix_socket_directories|timezone)$'
  end
union all select 'place', name, setting from pg_config
union all select 'place', name, setting from pg_settings
  where name in ('data_directory', 'dynamic_library_path', 'extension_control_path')
union all select 'database', oid::text, datname::text from pg_database where datallowconn and datconnlimit <> -2
union all select 'locale', unnest(array[datcollate::text, datctype::text]), 'the database ' || datname from pg_database
union all select 'icu', 'ICU', 'the database ' || datname from pg_database d where to_jsonb(d) ->> 'datlocprovider' = 'i'
union all select 'library', plugin::text, 'the slot ' || slot_name from pg_replication_slots where plugin is not null
SQL

# Objects below OID 16384 come with PostgreSQL. A "module" is the library of an extension. A move brings its own
# password file to the nodes that need it, so its subscription is left out.
my $OF_DATABASE = <<'SQL';
with collations as (
  select * from pg_collation where oid in (select refobjid from pg_depend where refclassid = 'pg_collation'::regclass))
select 'extension', extname || '--' || extversion from pg_extension
union select case when exists (select from pg_depend where (classid, objid, deptype) = (p.tableoid, p.oid, 'e'))
  then 'module' else 'library' end, probin from pg_proc p where oid >= 16384 and probin <> ''
union select 'locale', unnest(array[collcollate::text, collctype::text]) from collations where collprovider = 'c'
union select 'icu', 'ICU' from collations where collprovider = 'i'
union select 'dictionary', option[2] || case option[1] when 'synonyms' then '.syn' when 'stopwords' then '.stop'
    when 'afffile' then '.affix' when 'rules' then '.rules' when 'dictfile' then
    case tmplname when 'thesaurus' then '.ths' else '.dict' end end
  from pg_ts_dict d join pg_ts_template t on t.oid = dicttemplate,
    regexp_matches(dictinitoption, '(synonyms|stopwords|afffile|rules|dictfile) = ''?([a-z0-9_]+)', 'g') option
  where d.oid >= 16384
union select case option_name when 'program' then 'command' else 'file' end, option_value
  from (select ftoptions from pg_foreign_table union select srvoptions from pg_foreign_server
    union select umoptions from pg_user_mapping) objects (options), pg_options_to_table(options)
  where option_name = 'program'
    or option_value ~ '^/' and option_name ~ 'file|dir|^(ssl(cert|key|rootcert|crl)|database|datasource)$'
union select 'file', (regexp_matches(subconninfo, '(?:passfile|ssl(?:cert|key|rootcert|crl)) *= *''?(/[^ ''&]+)', 'g'))[1]
  from pg_subscription where subdbid = (select oid from pg_database where datname = current_database())
    and subname <> 'tuchanka_move'
union select 'catalog', pg_relation_filepath(unnest(array['pg_depend', 'pg_extension', 'pg_proc', 'pg_ts_dict',
  'pg_foreign_table', 'pg_foreign_server', 'pg_user_mapping']::regclass[]))
SQL

my (%place, %unloadable, @psql);

sub encode { return join ' ', map { s/([^\w.\/-])/sprintf '%%%02X', ord $1/ager } @_ }
sub decode { return map { s/%(..)/chr hex $1/ger } split / /, shift, -1 }

sub start_query {
    my ($database, $sql) = @_;
    my $pid = open(my $answer, '-|') // die "fork: $!\n";
    return $answer if $pid;
    open STDERR, '>&', \*STDOUT or die "dup: $!\n";
    alarm $ANSWER_S;
    my $quoted = $database =~ s/(['\\])/\\$1/gr;
    exec @psql, '-d', "dbname='$quoted'", '-c', "select ''", '-c', $sql or die "$psql[0]: $!\n";
}

# Returns the rows, or undef and the error. Warnings of the login end at the first, empty answer.
sub finish_query {
    my ($answer, $columns) = @_;
    my $text = do { local $/; <$answer> } // '';
    return (undef, $text =~ tr/\0//dr || 'no answer') if !close $answer;
    my (undef, @fields) = split /\0/, $text, -1;
    my @rows;
    push @rows, [splice @fields, 0, $columns] while @fields >= $columns;
    return \@rows;
}

# Returns the programs and paths of a shell command; the rest may be secret. What the command writes is not needed.
sub parse_command {
    my $command = $_[0] =~ s/>+\s*[^\s%;&|]+(?![^\s;&|])//gr;
    my @programs = $command =~ s/'[^']*'|"[^"]*"//gr =~ /(?:^|[;&|])\s*(?:\w+=\S*\s+)*([\w.-]+)(?=\s|$)/g;
    my @paths = $command =~ m{(?<![\w:%./\}+-])(/[\w./@+-]+(?![\w./@+%-])|/[\w./@+-]+(?=/[^/\s]*%))}g;
    return (map { ['program', $_] } @programs), map { ['file', $_] } grep { !m{^(/var)?/(tmp|run|lock|dev)/} } @paths;
}

sub parse_setting {
    my ($name, $value) = @_;
    my @items = map { s/^[\s"]+|[\s"]+$//gr } split /,/, $value;
    return parse_command($value) if $name =~ /_command$/;
    return ['locale', $value] if $name =~ /^lc_/;
    return ['file', "/usr/share/zoneinfo/$value"] if $name eq 'timezone';
    return map { ['library', m{/} ? $_ : "\$libdir/plugins/$_"] } grep { length } @items if $name =~ /^local_/;
    return map { [$name =~ /^shared_/ ? 'preload' : 'library', $_] } @items if $name =~ /_librar/;
    return map { ['file', $_] } grep { !m{^(/var)?/run/postgresql/?$} } @items if $name =~ /^unix_/;
    return ['log', $value] if $name eq 'log_directory';
    return [$name =~ /^ssl_.*file$/ ? 'certificate' : 'file', $value =~ s/^FILE://r];
}

sub list_candidates {
    my ($kind, $name) = @_;
    return map { "$_/$name" } qw(/usr/local/sbin /usr/local/bin /usr/sbin /usr/bin) if $kind eq 'program';
    return "$place{SHAREDIR}/tsearch_data/$name" if $kind eq 'dictionary';
    if ($kind eq 'extension') {
        my @directories = map { s/^\$system/$place{SHAREDIR}/r } split /:/, $place{extension_control_path} || '$system';
        return map { "$_/extension/" . $name =~ s/--.*//sr . '.control' } @directories;
    }
    return $name if $kind !~ /^(library|module|preload)$/;
    $name =~ s{^\$libdir/(?=[^/]+$)}{} if $place{extension_control_path};    # as PostgreSQL 18 does
    my @paths = $name =~ m{/} ? $name : map { "$_/$name" } split /:/, $place{dynamic_library_path} || '$libdir';
    return grep { !-d } map { ($_, "$_.so") } map { s/^\$libdir/$place{PKGLIBDIR}/r } @paths;
}

# An older version of an extension lacks functions that the database has.
sub is_too_old {
    my ($control, $name) = @_;
    my ($needed) = $name =~ /--([\d.]+)$/ or return 0;
    open my $file, '<', $control or return 1;
    my ($offered) = map { /^\s*default_version\s*=\s*'([\d.]+)'/ } <$file> or return 0;
    return pack('N*', $offered =~ /\d+/g) lt pack('N*', $needed =~ /\d+/g);
}

sub locate {
    my ($kind, $name) = @_;
    return $name if $kind eq 'icu';
    return !$unloadable{$name} && POSIX::setlocale(POSIX::LC_COLLATE(), $name) ? $name : '' if $kind eq 'locale';
    my ($path) = grep { -d || POSIX::access($_, POSIX::R_OK()) } list_candidates($kind, $name);
    return '' if !$path;
    return $kind eq 'extension' && is_too_old($path, $name) ? '' : $path;
}

sub report {
    my ($kind, $name, $user) = @_;
    my ($path, $checksum) = (locate($kind, $name), '');
    if ($path && $kind eq 'dictionary') {
        open my $sum, '-|', 'cksum', $path or die "cksum: $!\n";
        ($checksum) = split ' ', <$sum>;
    }
    print encode($kind, $name, $user, $path, $checksum), "\n";
    return;
}

sub stamp_catalogs {
    my @files = map { $_->[0] eq 'catalog' ? "$place{data_directory}/$_->[1]" : () } @{ shift() };
    return join '-', map { (stat)[1, 7, 9] } sort @files;
}

# The cache maps a database's OID to the turn in which it was last tried, the stamp of its catalogs, and its rows.
sub load_cache {
    open my $file, '<', shift or return;
    my %cache;
    for my $line (grep { chomp } <$file>) {
        my ($oid, $turn, $stamp, @fields) = decode($line);
        $cache{$oid} = { turn => $turn, stamp => $stamp, rows => [] };
        push @{ $cache{$oid}{rows} }, [splice @fields, 0, 2] while @fields;
    }
    return %cache;
}

# On a full disk the databases are only read again.
sub save_cache {
    my ($path, %cache) = @_;
    umask 077;
    open my $file, '>', "$path.$$" or return;
    print {$file} encode($_, @{ $cache{$_} }{qw(turn stamp)}, map { @$_ } @{ $cache{$_}{rows} }), "\n" for keys %cache;
    close $file and rename "$path.$$", $path or unlink "$path.$$";
    return;
}

# Returns the last error, and each database's entry of the cache; a database that is unread has no rows.
sub read_databases {
    my ($seconds, $which, %names) = @_;
    my ($path, $end, $error) = ("$place{data_directory}/pg_stat_tmp/tuchanka-dependencies", time + $seconds, '');
    my %cache = $which eq 'all' ? () : load_cache($path);
    %cache = map { $_ => $cache{$_} // { turn => 0, stamp => 'none', rows => [] } } keys %names;
    my @oldest = sort { $cache{$a}{turn} <=> $cache{$b}{turn} || $a <=> $b } keys %cache;
    my $turn = $cache{ $oldest[-1] }{turn} + 1;
    my @due = splice @oldest, 0, $IN_TURN;
    my @changed = grep { $cache{$_}{stamp} ne stamp_catalogs($cache{$_}{rows}) } @oldest;
    while (my @batch = @due ? splice @due, 0, $AT_ONCE : time < $end ? splice @changed, 0, $AT_ONCE : ()) {
        my %answers = map { $_ => start_query($names{$_}, $OF_DATABASE) } @batch;
        for my $oid (@batch) {
            my ($rows, $said) = finish_query($answers{$oid}, 2);
            my @rows = map { $_->[0] eq 'command' ? parse_command($_->[1]) : $_ } @{ $rows // [] };
            $cache{$oid} = { turn => $turn, stamp => $rows ? stamp_catalogs($rows) : 'none', rows => \@rows };
            next if $rows;
            $error = "$names{$oid}: " . $said =~ s/\n.*//sr =~ s/.*(FATAL|ERROR): +//r;
            # Only an error about the database's files names its directory, in any language.
            print encode('damaged', $names{$oid}), "\n" if $said =~ m{\b(?:base|PG_\d+_\d+)/$oid\b};
            # A running server may not see a locale that was added to glibc's archive after its start.
            $unloadable{$1} = 1 if $said =~ /LC_(?:COLLATE|CTYPE) "([^"]+)"/;
        }
    }
    save_cache($path, %cache) if @oldest;
    return ($error, %cache);
}

sub is_outside {
    my ($kind, $name) = @_;
    return $name !~ /^(C|POSIX|)$/ if $kind eq 'locale';
    return $name =~ m{^/} && index("$name/", "$place{data_directory}/") != 0 if $kind =~ /^(file|certificate|log)$/;
    return $kind ne 'catalog' && length $name;
}

sub read_server {
    my ($program, $sockets, $port, $seconds, $which) = @_;
    @psql = ($program, '-XAtqwz0', '-v', 'ON_ERROR_STOP=1', '-h', $sockets, '-p', $port, '-c', $ENV{LIFT_TIMEOUTS});
    # These options override what a database's owner has set. The caller's options have the search path.
    my $options = $ENV{PGOPTIONS} // die "PGOPTIONS is not set\n";
    local $ENV{PGOPTIONS} = join ' ', $options, map { "-c $_" } "statement_timeout=${ANSWER_S}s",
        qw(pg_stat_statements.track=none log_min_duration_statement=-1),
        qw(jit=off client_min_messages=error log_min_messages=fatal standard_conforming_strings=on quote_all_identifiers=off);
    local $ENV{PGCLIENTENCODING} = 'SQL_ASCII';
    my ($rows, $said) = finish_query(start_query('postgres', $OF_SERVER), 3);
    die "$said\n" if !$rows;
    my (%names, @needs, %is_reported);
    for my $row (@$rows) {
        my ($kind, $name, $value) = @$row;
        if    ($kind eq 'place')    { $place{$name} = $value }
        elsif ($kind eq 'database') { $names{$name} = $value }
        elsif ($kind eq 'setting')  { push @needs, map { [@$_, $name] } parse_setting($name, $value) }
        else                        { unshift @needs, $row }
    }
    my ($error, %cache) = read_databases($seconds, $which, %names);
    for my $oid (sort { $a <=> $b } keys %cache) {
        unshift @needs, map { [@$_, "the database $names{$oid}"] } @{ $cache{$oid}{rows} };
    }
    report(@$_) for grep { is_outside(@$_) && !$is_reported{"@$_[0, 1]"}++ } @needs;
    return (scalar(grep { !@{ $_->{rows} } } values %cache), $error);
}

sub find_named {
    my ($pg_config, @words) = @_;
    %place = (PKGLIBDIR => '/nonexistent', SHAREDIR => '/nonexistent');
    if (-x $pg_config) {
        open my $config, '-|', $pg_config or die "$pg_config: $!\n";
        %place = map { /^(\w+) = (.*)/ } <$config>;
    }
    while (my ($kind, $name) = splice @words, 0, 2) {
        if ($kind eq 'place') { %place = (%place, split /=/, $name, 2) }
        else                  { report($kind, $name, '') }
    }
    return (0, '');
}

chdir '/' or die "/: $!\n";
my @unread = shift(@ARGV) eq 'read' ? read_server(@ARGV) : find_named(@ARGV);
print encode('unread', @unread), "\n";
