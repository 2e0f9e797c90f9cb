# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Applies the named changes below to the packaged PAF, all or none, and writes paf.pl, which ocf:tuchanka:pgsqlms runs. That
# file includes PAF's modules, so a package upgrade cannot alter it. The package's own files are only read.
#
#   perl patch_paf.pl check|install /usr/lib/ocf
#
# "check" writes nothing. The exit status is 5 (OCF_ERR_INSTALLED) if PAF is unknown or missing.
package PatchPaf;
use strict;
use warnings;

my @MODULES = qw(OCF_ReturnCodes OCF_Directories OCF_Functions);
my $AGENT   = 'resource.d/heartbeat/pgsqlms';

# The agent sets these variables, so one paf.pl serves every action and every setting of helpers.conf.
our $HEADER = <<'PERL';
# PAF with the changes of patch_paf.pl. "pgsqlms install" generates this file; do not edit it.
package Agent;
our ( $has_first_aid, $has_shortcuts, $has_order, $skips_debug, $is_pair, $lock );
package main;
PERL

# Returns the changes, each with its name, the pattern that it looks for, the number of places, and the new text.
sub list_changes {
    my @changes;
    for my $entry ( grep { /^@ /m } split /\n\n/, join '', readline DATA ) {
        my ( $name, $places ) = $entry =~ /^@ (\S+)(?: (\d+))?$/m;
        my @words = map { join '.*', map { quotemeta } split /<any>/, $_, -1 } map { split ' ' } $entry =~ /^- (.*)/mg;
        my $new   = join "\n", $entry =~ /^\+ (.*)/mg;
        push @changes, { name => $name, places => $places // 1, old => join( '(?:\s|#.*\n)+', @words ), new => $new || '<old>' };
    }
    return @changes;
}

# Returns the changed text, followed by the names of the changes that did not find exactly their number of places.
sub apply_changes {
    my ( $text, @changes ) = @_;
    my @missed;
    for my $change (@changes) {
        my $places = $text =~ s{($change->{old})}{ my $old = $1; $change->{new} =~ s/<old>/$old/gr }ge;
        push @missed, $change->{name} if $places != $change->{places};
    }
    return ( $text, @missed );
}

sub refuse {
    print STDERR "$_[0]: install PAF 2.3.0\n";
    exit 5;
}

sub read_source {
    open my $file, '<', $_[0] or refuse("cannot read $_[0] ($!)");
    return join '', readline $file;
}

# Each module ends with its documentation, which "=cut" closes.
sub embed_module {
    my ( $root, $name ) = @_;
    my $source = read_source("$root/lib/heartbeat/$name.pm");
    return "BEGIN {\n\$INC{'$name.pm'} = __FILE__;\n$source\n=pod\n\n=cut\n\n}\n";
}

sub build_program {
    my ($root) = @_;
    my $source = join '', $HEADER, ( map { embed_module( $root, $_ ) } @MODULES ), read_source("$root/$AGENT");
    # Red Hat's agent finds the modules in another way. The changes expect the usual lines, which they remove.
    $source =~ s{^use lib "\$OCF_FUNCTIONS_DIR";\n}{ "use FindBin;\n" . qq(use lib "\$FindBin::RealBin/";\n) x 2 }me;
    my ( $program, @missed ) = apply_changes( $source, list_changes() );
    refuse( "$root/$AGENT is an unknown PAF (these changes do not apply: " . join( ', ', @missed ) . ')' ) if @missed;
    local $ENV{OCF_ROOT} = $root;
    my $compiles = eval "package main; return 1; $program";    ## no critic - compiles the program without running it
    refuse( "$root/$AGENT is an unknown PAF (" . $@ =~ s/\n.*//sr . ')' ) if !$compiles;
    return $program;
}

# The program gets the modification time of this file, by which the agent recognises that it has this file's changes.
sub write_program {
    my ( $path, $program ) = @_;
    require IO::Handle;
    my ( $new, $modified ) = ( "$path.$$", ( stat __FILE__ )[9] );
    if ( open my $file, '>', $new ) {
        my $is_written = print( {$file} $program ) && $file->flush && chmod( 0644, $file ) && utime( time, $modified, $file );
        return if $is_written && $file->sync && rename $new, $path;
    }
    print STDERR "cannot write $path ($!): run 'pgsqlms install' as root, with free space on that disk\n";
    unlink $new;
    exit 1;
}

return 1 if caller;
my ( $action, $root ) = @ARGV;
my $program = build_program($root);
write_program( "$root/resource.d/tuchanka/paf.pl", $program ) if $action eq 'install';

__DATA__
"@ NAME PLACES" begins a change, which must apply in exactly so many places (default: one). The lines with "-" are PAF's
text, in which white space and comments do not count, and <any> is any text within a line. The lines with "+" replace that
text, and <old> repeats it. An entry without "+" changes nothing: it states what the agent relies on.

=== What the agent relies on

@ release
- our $VERSION = 'v2.3.0'; our $PROGRAM = 'pgsqlms';

The agent answers all other notifications without PAF (is_ignored_by_paf).
@ four-notifications
- for ( $type_op ) {
- if ( /^pre-promote$/ <any> elsif ( /^post-promote$/ <any> elsif ( /^pre-demote$/ <any> elsif ( /^pre-stop$/ <any> }
- } return $OCF_SUCCESS;

@ pre-demote-only-recovers
- $nodename } @{ $OCF_NOTIFY_ENV{'demote'} }; $rc = pgsql_monitor();
- return $OCF_SUCCESS unless _is_master_recover( $nodename )

@ pre-stop-only-recovers
- $nodename } @{ $OCF_NOTIFY_ENV{'stop'} }; $rc = _controldata_to_ocf();
- return $OCF_SUCCESS unless _is_slave_recover( $nodename )

The agent runs this notification in the background.
@ post-promote-only-clears
- sub pgsql_notify_post_promote {
- _delete_priv_attr(<any>); _delete_priv_attr(<any>); _delete_priv_attr(<any>); _delete_priv_attr(<any>);
- return $OCF_SUCCESS;

=== PAF's modules are part of paf.pl

@ no-findbin 5
- use FindBin;
+ # <old>

@ no-module-path 6
- use lib "$FindBin::RealBin/<any>";
+ # <old>

=== The election (PAF_ORDER)

PAF 2.3.0 gives the most lagging standby the highest score. A standby that has reported no position yet comes last.
@ order-standbys
- ORDER BY location <any>, application_name ASC
+ @{[ $has_order ? 'ORDER BY location DESC NULLS LAST, application_name ASC' : '<old>' ]}

The received LSN is too low on a standby that started without a primary, or has fetched WAL from an archive.
@ count-replayed-wal
- 'pg_last_wal_receive_lsn()'
+ $has_order ? 'greatest( pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn() )' : <old>

=== Synchronous pairs (pair.pl)

@ sole-copy-skips-election
- _get_priv_attr( 'recover_master' ) eq '1'
+ $is_pair && Pair::is_sole() || <old>

@ keeper-allows-promotion
- _runas( $PGCTL, '--pgdata', $pgdata, '-w', 'promote' ) == 0
+ ( !$is_pair || Pair::allow_promotion() ) && <old>

=== Whether a server is alive (FIRST_AID, server.pl)

Pacemaker passes this parameter, and cannot be asked for it while /dev/shm is full.
@ notify-from-environment
- qx{ $CRM_RESOURCE --resource "$OCF_RESOURCE_INSTANCE"
+ ( $has_first_aid ? $ENV{OCF_RESKEY_CRM_meta_notify} : undef ) // <old>

A score that cannot be set is left to the next monitor.
@ score-may-fail
- qx{ $CRM_MASTER $node_arg --quiet --update "$score" };
+ <old>
+     return if $has_first_aid && $?;

@ any-answer-is-alive
- sub _pg_isready {
+ <old> return $has_first_aid ? Server::check_alive( $ARGV[0] ) : paf_pg_isready() }
+ sub paf_pg_isready {

@ role-from-files
- $rc = _query( "SELECT pg_is_in_recovery()", \@rs );
+ <old>
+     $rc = Server::read_role( \@rs ) if $has_first_aid && $rc != 0;

If no connection is left for this query, the standbys keep their scores.
@ scores-may-be-unknown
- ocf_exit_reason( 'Query to get standby locations failed
+ exit $OCF_RUNNING_MASTER if $has_first_aid;
+         <old>

@ stale-pid-file
- if ( $pgctlstatus_rc == 0 ) {
+ if ( $pgctlstatus_rc == 0 && ( !$has_first_aid || Common::find_postmaster() ) ) {

@ crashed-is-stopped
- ocf_log( 'debug', '_confirm_stopped: no postmaster process found
+ my $ended = $has_first_aid ? Server::judge_stopped_server($__OCF_ACTION) : undef;
+     return $ended if defined $ended;
+     <old>

=== FIRST_AID and PAF_SHORTCUTS

A mistake that concerns the next start is no reason to stop a running server, and in a failover the validation costs seven
processes for each action. A start and a probe still validate.
@ skip-validation
- $exit_code = pgsql_validate_all();
+ if ( !Agent::can_skip_validation() ) { <old> }

A demoted primary may not be running again yet, and its WAL ends with its shutdown checkpoint. On a busy standby, PAF's
restartpoint takes longer than the notification may.
@ position-without-checkpoint
- _query( q{ CHECKPOINT }, {} ); %cdata = _get_controldata(); $node_lsn = _get_last_received_lsn( 'in decimal' );
+ if ( Agent::is_electing_own_successor() ? $has_shortcuts : $has_first_aid ) {
+         %cdata    = _get_controldata();
+         $node_lsn = Agent::is_electing_own_successor() ? Common::parse_lsn( $cdata{'redo'} ) : Server::find_position( \%cdata );
+     }
+     else { <old> }

=== Less work while a failover waits (PAF_SHORTCUTS, paf_shortcuts.pl)

To ask Pacemaker for the node's name costs four processes.
@ node-from-environment
- $nodename = ocf_local_nodename();
+ $nodename = $has_shortcuts && $ENV{OCF_RESKEY_CRM_meta_on_node} || ocf_local_nodename();

To compare the scores costs a primary's monitor most of its CPU time.
@ skip-current-scores
- _check_locations() if $__OCF_ACTION eq 'monitor'
+ <old> && !( $has_shortcuts && Shortcuts::are_scores_current() )

A demotion that has stopped the server asks neither whether the server answers, nor again before it starts the standby.
@ demotion-trusts-control-file
- $rc = pgsql_monitor(); unless ( $rc == $OCF_NOT_RUNNING ) {
+ $rc = !$has_shortcuts ? pgsql_monitor() : Common::is_in_state($Common::SHUT_DOWN) ? $OCF_NOT_RUNNING : _confirm_stopped();
+         unless ( $rc == $OCF_NOT_RUNNING ) {

@ demotion-monitors-once
- pgsql_monitor(); my %cdata = _get_controldata();
+ $has_shortcuts && $__OCF_ACTION eq 'demote' ? $OCF_NOT_RUNNING : <old>

The node that is promoted next has a score; to ask costs six processes.
@ successor-has-score
- not _master_score_exists()
+ not( $has_shortcuts && Shortcuts::is_promotion_next() ) and <old>

A demoted server that is stopped next is not started. If another node is promoted next, it starts in the background.
@ demotion-starts-later
- $rc = pgsql_start(); if ( $rc == $OCF_SUCCESS ) { ocf_log( 'info', 'pgsql_demote:
+ if ($has_shortcuts) {
+         return $OCF_SUCCESS if Shortcuts::is_stop_next();
+         exit $OCF_SUCCESS   if $lock && Shortcuts::is_promotion_next() && Agent::continue_in_background(0.3);
+         Shortcuts::wait_for_exit();
+     }
+     <old>

To set or delete an attribute costs two processes, and to read it costs one. The agent notes what this node has done.
@ note-set-attribute
- sub _set_priv_attr {
+ <old> return $has_shortcuts ? Shortcuts::set_attribute(@_) : paf_set_priv_attr(@_) }
+ sub paf_set_priv_attr {

@ note-deleted-attribute
- sub _delete_priv_attr {
+ <old> return $has_shortcuts ? Shortcuts::delete_attribute(@_) : paf_delete_priv_attr(@_) }
+ sub paf_delete_priv_attr {

@ read-noted-attribute
- sub _get_priv_attr { my ( $name, $node ) = @_;
+ <old>
+     my $known = $has_shortcuts && !defined $node ? Shortcuts::read_noted_attribute($name) : undef;
+     return $known if defined $known;

@ query-attribute-without-shell
- qx{ $ATTRD_PRIV --name "$name" --query $node_arg }
+ $has_shortcuts ? qx{ $ATTRD_PRIV --name $name --query $node_arg } : <old>

@ poll-attributes-faster 3
- select( undef, undef, undef, 0.1 );
+ select( undef, undef, undef, $has_shortcuts ? 0.01 : 0.1 );

psql(1) costs 50 ms of CPU time, and pg_isready(1) 10 ms. They still run unless the server gives a plain answer.
psql(1) then gets the agent's search path.
@ query-without-psql
- sub _query {
+ <old>
+     return 0 if $has_shortcuts && Server::run_query(@_);
+     local $ENV{PGOPTIONS} = $Common::OPTIONS;

@ ready-without-pg-isready
- sub paf_pg_isready {
+ <old>
+     return 0 if $has_shortcuts && Server::run_query( 'SELECT 1', [] );

Three modules take a third of PAF's start-up time, so each is loaded only if it is used.
@ defer-file-spec
- use File::Spec;
+ BEGIN { require File::Spec if !$has_shortcuts }

@ fixed-working-directory
- chdir File::Spec->tmpdir();
+ chdir( $has_shortcuts ? '/tmp' : File::Spec->tmpdir() );

@ defer-file-temp
- use File::Temp;
+ BEGIN { require File::Temp if !$has_shortcuts }

@ load-file-temp
- File::Temp->new(
+ ( require File::Temp ) && <old>

@ defer-data-dumper
- use Data::Dumper;
+ BEGIN { require Data::Dumper if !$skips_debug }

@ skip-debug-dumps 4
- Data::Dumper->new(
+ $skips_debug ? '' : <old>

Given only the configuration directory, pg_ctl(1) starts two servers to find the data. It polls only ten times a second.
@ faster-stop-and-promotion
- sub _runas { my $rc; my $pid; my @cmd = @_;
+ <old>
+     @cmd = Shortcuts::use_data_directory(@cmd) if $has_shortcuts;
+     return Shortcuts::run_pg_ctl(@cmd) if $has_shortcuts && Shortcuts::is_waiting_pg_ctl(@cmd);

@ faster-start
- return _runas( @cmd );
+ return $has_shortcuts ? Shortcuts::start_server(@cmd) : _runas(@cmd);
