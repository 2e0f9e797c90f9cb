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
our ( $tuchanka_aids, $tuchanka_spares, $tuchanka_orders, $tuchanka_quiet, $is_pair, $place, $lock );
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

The agent answers all other notifications without PAF (tuchanka_ignores).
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
+ @{[ $tuchanka_orders ? 'ORDER BY location DESC NULLS LAST, application_name ASC' : '<old>' ]}

The received LSN is too low on a standby that started without a primary, or has fetched WAL from an archive.
@ count-replayed-wal
- 'pg_last_wal_receive_lsn()'
+ $tuchanka_orders ? 'greatest( pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn() )' : <old>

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
+ ( $tuchanka_aids ? $ENV{OCF_RESKEY_CRM_meta_notify} : undef ) // <old>

A score that cannot be set is left to the next monitor.
@ score-may-fail
- qx{ $CRM_MASTER $node_arg --quiet --update "$score" };
+ <old>
+     return if $tuchanka_aids && $?;

@ any-answer-is-alive
- sub _pg_isready {
+ <old> return $tuchanka_aids ? tuchanka_ready( $ARGV[0] ) : tuchanka_paf_ready() }
+ sub tuchanka_paf_ready {

@ role-from-files
- $rc = _query( "SELECT pg_is_in_recovery()", \@rs );
+ <old>
+     $rc = tuchanka_role( $datadir, \@rs ) if $tuchanka_aids && $rc != 0;

If no connection is left for this query, the standbys keep their scores.
@ scores-may-be-unknown
- ocf_exit_reason( 'Query to get standby locations failed
+ exit $OCF_RUNNING_MASTER if $tuchanka_aids;
+         <old>

@ stale-pid-file
- if ( $pgctlstatus_rc == 0 ) {
+ if ( $pgctlstatus_rc == 0 && ( !$tuchanka_aids || tuchanka_runs($datadir) ) ) {

@ crashed-is-stopped
- ocf_log( 'debug', '_confirm_stopped: no postmaster process found
+ my $ended = $tuchanka_aids ? tuchanka_ended( $datadir, $__OCF_ACTION ) : undef;
+     return $ended if defined $ended;
+     <old>

=== FIRST_AID and PAF_SHORTCUTS

A mistake that concerns the next start is no reason to stop a running server, and in a failover the validation costs seven
processes for each action. A start and a probe still validate.
@ skip-validation
- $exit_code = pgsql_validate_all();
+ if ( !tuchanka_skips_validation() ) { <old> }

A demoted primary may not be running again yet, and its WAL ends with its shutdown checkpoint. On a busy standby, PAF's
restartpoint takes longer than the notification may.
@ position-without-checkpoint
- _query( q{ CHECKPOINT }, {} ); %cdata = _get_controldata(); $node_lsn = _get_last_received_lsn( 'in decimal' );
+ if ( tuchanka_gives_way() ? $tuchanka_spares : $tuchanka_aids ) {
+         %cdata    = _get_controldata();
+         $node_lsn = tuchanka_gives_way() ? tuchanka_decimal( $cdata{'redo'} ) : tuchanka_position( $datadir, \%cdata );
+     }
+     else { <old> }

=== Less work while a failover waits (PAF_SHORTCUTS, paf_shortcuts.pl)

To ask Pacemaker for the node's name costs four processes.
@ node-from-environment
- $nodename = ocf_local_nodename();
+ $nodename = $tuchanka_spares && $ENV{OCF_RESKEY_CRM_meta_on_node} || ocf_local_nodename();

A demotion that has stopped the server asks neither whether the server answers, nor again before it starts the standby.
@ demotion-trusts-control-file
- $rc = pgsql_monitor(); unless ( $rc == $OCF_NOT_RUNNING ) {
+ $rc = !$tuchanka_spares ? pgsql_monitor() : tuchanka_state($datadir) == 1 ? $OCF_NOT_RUNNING : _confirm_stopped();
+         unless ( $rc == $OCF_NOT_RUNNING ) {

@ demotion-monitors-once
- pgsql_monitor(); my %cdata = _get_controldata();
+ $tuchanka_spares && $__OCF_ACTION eq 'demote' ? $OCF_NOT_RUNNING : <old>

The node that is promoted next has a score; to ask costs six processes.
@ successor-has-score
- not _master_score_exists()
+ not( $tuchanka_spares && tuchanka_moves() ) and <old>

A demoted server that is stopped next is not started. If another node is promoted next, it starts in the background.
@ demotion-starts-later
- $rc = pgsql_start(); if ( $rc == $OCF_SUCCESS ) { ocf_log( 'info', 'pgsql_demote:
+ if ($tuchanka_spares) {
+         return $OCF_SUCCESS      if tuchanka_stops_next();
+         tuchanka_step_aside(0.3) if $lock && tuchanka_moves();
+         tuchanka_wait_for_exit($datadir);
+     }
+     <old>

To set or delete an attribute costs two processes, and to read it costs one. The agent notes what this node has done.
@ note-set-attribute
- sub _set_priv_attr {
+ <old> return $tuchanka_spares ? tuchanka_set( $place, @_ ) : tuchanka_paf_set(@_) }
+ sub tuchanka_paf_set {

@ note-deleted-attribute
- sub _delete_priv_attr {
+ <old> return $tuchanka_spares ? tuchanka_delete( $place, @_ ) : tuchanka_paf_delete(@_) }
+ sub tuchanka_paf_delete {

@ read-noted-attribute
- sub _get_priv_attr { my ( $name, $node ) = @_;
+ <old>
+     my $known = $tuchanka_spares && !defined $node ? tuchanka_known( $place, $name ) : undef;
+     return $known if defined $known;

@ query-attribute-without-shell
- qx{ $ATTRD_PRIV --name "$name" --query $node_arg }
+ $tuchanka_spares ? qx{ $ATTRD_PRIV --name $name --query $node_arg } : <old>

@ poll-attributes-faster 3
- select( undef, undef, undef, 0.1 );
+ select( undef, undef, undef, $tuchanka_spares ? 0.01 : 0.1 );

psql(1) costs 50 ms of CPU time, and pg_isready(1) 10 ms. They still run unless the server gives a plain answer.
@ query-without-psql
- sub _query {
+ <old>
+     return 0 if $tuchanka_spares && tuchanka_query( $pghost, $pgport, $system_user, @_ );

@ ready-without-pg-isready
- sub tuchanka_paf_ready {
+ <old>
+     return 0 if $tuchanka_spares && tuchanka_query( $pghost, $pgport, $system_user, 'SELECT 1', [] );

Three modules take a third of PAF's start-up time, so each is loaded only if it is used.
@ defer-file-spec
- use File::Spec;
+ BEGIN { require File::Spec if !$tuchanka_spares }

@ fixed-working-directory
- chdir File::Spec->tmpdir();
+ chdir( $tuchanka_spares ? '/tmp' : File::Spec->tmpdir() );

@ defer-file-temp
- use File::Temp;
+ BEGIN { require File::Temp if !$tuchanka_spares }

@ load-file-temp
- File::Temp->new(
+ ( require File::Temp ) && <old>

@ defer-data-dumper
- use Data::Dumper;
+ BEGIN { require Data::Dumper if !$tuchanka_quiet }

@ skip-debug-dumps 4
- Data::Dumper->new(
+ $tuchanka_quiet ? '' : <old>

Given only the configuration directory, pg_ctl(1) starts two servers to find the data. It polls only ten times a second.
@ faster-stop-and-promotion
- sub _runas { my $rc; my $pid; my @cmd = @_;
+ <old>
+     @cmd = tuchanka_where( $datadir, @cmd ) if $tuchanka_spares;
+     return tuchanka_pg_ctl( $datadir, @cmd ) if $tuchanka_spares && tuchanka_waits(@cmd);

@ faster-start
- return _runas( @cmd );
+ return $tuchanka_spares ? tuchanka_start( $datadir, @cmd ) : _runas(@cmd);
