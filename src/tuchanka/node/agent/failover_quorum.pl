# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Lets a copy of a synchronous instance with three or more copies be promoted only if it has every acknowledged commit.
#
# A commit that waits for N standbys is on N + 1 "voters": the primary and the standbys in synchronous_standby_names. So the
# winner of an election has that commit if at most N voters are missing. Otherwise it refuses, until a missing node returns.
#
# Every copy is a voter, unless the primary's monitor has shortened the list. It leaves out the standbys that do not stream,
# and those in its own site, so that these may be missing, too. It then gives the copies a record, "TIMELINE,LSN,N,VOTER,...",
# in a private attribute. The record is published after the list is in force, and is withdrawn before the list changes and
# before a promotion. A lost record only makes the rule stricter.
package FailoverQuorum;
use strict;
use warnings;
use Common;
require 'server.pl';

my $ATTRIBUTE = "voters-$INSTANCE";
my $FULL_LIST = "# Every standby in postgresql.conf may confirm commits.\n";
my $STREAMING = q{SELECT application_name FROM pg_stat_replication WHERE state = 'streaming'};
my $POLLS     = 20;    # of 0.05 s, for Pacemaker or PostgreSQL

# Returns the method, the count and the standbys of postgresql.conf; undef unless that file includes the agent's list.
sub read_rule {
    my $file   = Server::open_as_owner( '<', "$CONFIG/postgresql.conf" ) or return;
    my $config = join '', readline $file;
    return if $config !~ /^include_if_exists '\Q$STANDBYS_CONF\E'/m;
    my ( $method, $count, $names ) = $config =~ /^synchronous_standby_names = '(FIRST|ANY) (\d+) \((.*)\)'/m or return;
    return { method => $method, count => $count, standbys => [ $names =~ /"([^"]+)"/g ] };
}

# --- The primary

# Returns the standbys that may confirm commits. %sites maps nodes to sites, and is empty if sites do not matter. The primary's
# own site is left out only if the other sites have a spare standby: then commits survive the loss of any standby without a wait.
sub choose_standbys {
    my ( $rule, $streaming, %sites ) = @_;
    my @streaming = grep { is_among( $_, @{$streaming} ) } @{ $rule->{standbys} };
    my @remote    = grep { !%sites || ( $sites{$_} // '' ) ne ( $sites{$NODE} // '' ) } @streaming;
    return @remote    if @remote > $rule->{count};
    return @streaming if @streaming >= $rule->{count};
    return @{ $rule->{standbys} };
}

# Returns the nodes that stream and are not about to stop, or undef without an answer. Corosync may notice a lost node before
# PostgreSQL does.
sub list_streaming_nodes {
    my $rows  = Server::ask($STREAMING) // return;
    my @nodes = grep { !is_among( $_, list_nodes('stop') ) } map { $_->[0] } @{$rows};
    return \@nodes if read_file($STANDBYS_CONF) eq $FULL_LIST;
    my @members = split ' ', read_output(qw(crm_node --partition));
    return is_among( $NODE, @members ) ? [ grep { is_among( $_, @members ) } @nodes ] : \@nodes;
}

# For the primary's monitor, and before a standby's stop: adapts the list and its record. What fails is left to the next monitor.
sub update_standbys {
    my ( $rule, %sites ) = @_;
    my $streams  = list_streaming_nodes() // return;
    my @standbys = choose_standbys( $rule, $streams, %sites );
    my $is_full  = @standbys == @{ $rule->{standbys} };
    my $names    = "$rule->{method} $rule->{count} (" . join( ', ', map { qq{"$_"} } @standbys ) . ')';
    my $text     = $is_full ? $FULL_LIST : "synchronous_standby_names = '$names'\n";
    my $changes  = read_file($STANDBYS_CONF) ne $text;
    if ($changes) {
        return if !withdraw_record_everywhere($rule);
        return if !write_list($text);
    }
    return if $is_full;
    my $has_record = parse_record( read_attribute( $ATTRIBUTE, $standbys[0] ) );
    my $lsn        = wait_for_list( $changes ? $POLLS : 1, $names, @standbys );
    if ( !defined $lsn ) {
        withdraw_record_everywhere($rule) if $has_record;    # ALTER SYSTEM may have overridden the list
        return;
    }
    return if $has_record;
    return send_value( join( ',', find_newest_timeline(), $lsn, $rule->{count}, $NODE, @standbys ), $NODE, @{ $rule->{standbys} } );
}

# Returns the primary's LSN as soon as only the given standbys can confirm commits; undef if not after so many polls.
sub wait_for_list {
    my ( $polls, $names, @standbys ) = @_;
    my $listed = join ', ', map { "'$_'" } @standbys;
    my $query  = qq{SELECT pg_current_wal_flush_lsn() - '0/0' WHERE current_setting( 'synchronous_standby_names' ) = '$names'
        AND NOT EXISTS ( SELECT FROM pg_stat_replication WHERE sync_priority > 0 AND application_name NOT IN ( $listed ) )};
    for my $poll ( 1 .. $polls ) {
        my $rows = Server::ask($query) // return;
        return $rows->[0][0] if @{$rows};
        pause(0.05)          if $poll < $polls;
    }
    return;
}

# Returns whether no copy that can still be promoted has the record. Pacemaker shows a value only after Corosync has delivered
# it, and the nodes outside a partition with quorum are fenced. A primary that is cut off therefore keeps its list.
sub withdraw_record_everywhere {
    my ($rule) = @_;
    my $token = "none-$$-" . time;
    return 0 if !send_value( $token, @{ $rule->{standbys} } ) || !send_value( $token, $NODE );
    for ( 1 .. $POLLS ) {
        return scalar read_output(qw(corosync-quorumtool -s)) =~ /^Quorate:\s+Yes/m if ( read_attribute( $ATTRIBUTE, $NODE ) // '' ) eq $token;
        pause(0.05);
    }
    return 0;
}

# Gives the nodes a value of the attribute, and returns whether Pacemaker has accepted all of them.
sub send_value {
    my ( $value, @nodes ) = @_;
    my @updates = map { start_program( make_attribute_command( $ATTRIBUTE, $_ ), "--update=$value" ) } @nodes;
    () = readline $_ for @updates;
    return @nodes == grep { close $_ } @updates;
}

# Replaces the included file, and lets the server read it. Returns whether the file was written.
sub write_list {
    my ($text) = @_;
    my $is_unchanged = ( read_file($STANDBYS_CONF) || $FULL_LIST ) eq $text;
    replace_file( $STANDBYS_CONF, $text, 0644 ) or return 0;
    kill 'HUP', grep { $_ } find_postmaster() if !$is_unchanged;
    return 1;
}

# Before a promotion: makes every copy a voter again. Returns why that has failed, or nothing.
sub reset_voters {
    my ($rule) = @_;
    return 'Pacemaker has not withdrawn the list of synchronous standbys' if !send_value( 'none', $NODE, @{ $rule->{standbys} } );
    log_warning("cannot write $STANDBYS_CONF: $!") if !write_list($FULL_LIST);
    unlink $AWAITED_MARK;
    return;
}

# --- The candidate

sub parse_record {
    my ( $timeline, $lsn, $count, $voters ) = ( $_[0] // '' ) =~ /^(\d+),(\d+),(\d+),(.+)$/ or return;
    return { timeline => $timeline, lsn => $lsn, count => $count, voters => [ split /,/, $voters ] };
}

# Returns the nodes that may have the only copies of an acknowledged commit; none if the election's winner has every commit.
# $best is the winner's timeline and LSN, and @present are the nodes that took part in the election.
sub list_awaited_nodes {
    my ( $rule, $best, @present ) = @_;
    my @missing = grep { !is_among( $_, @present ) } @{ $rule->{standbys} };
    return if @missing <= $rule->{count};
    for my $node (@present) {
        my $record = parse_record( read_attribute( $ATTRIBUTE, $node ) ) or next;
        last if !@{$best} || $best->[0] != $record->{timeline} || $best->[1] < $record->{lsn};    # others confirmed before that LSN
        @missing = grep { !is_among( $_, @present ) } @{ $record->{voters} };
        return if @missing <= $record->{count};
        last;
    }
    return @missing;
}

# Whether an administrator has accepted the loss by a score, or a start has chosen this copy: it then has the only score.
sub is_chosen {
    require 'scores.pl';
    my %scores = Scores::parse_scores( read_output(qw(cibadmin --query --scope=nodes)) );
    my @scored = grep { $scores{$_} ne '' } keys %scores;
    return "@scored" eq $NODE || read_score($NODE) >= $OVERRIDE_SCORE;
}

# Returns why no copy may be promoted, or nothing; the arguments are those of list_awaited_nodes.
sub check_election {
    my @awaited = list_awaited_nodes(@_) or return;
    return if is_chosen();
    @awaited = sort @awaited;
    replace_file( $AWAITED_MARK, "@awaited\n" );
    set_score( $NODE, -1 );
    return 'acknowledged commits may exist only on ' . join ' and ', @awaited;
}

# After a start of copies: stands for election again if this copy has refused a promotion without one of them.
sub end_wait {
    my @awaited = split ' ', read_file($AWAITED_MARK);
    return if !grep { is_among( $_, @awaited ) } list_nodes('start');
    return read_score($NODE) < 0 && set_score( $NODE, 1 );
}

1;
