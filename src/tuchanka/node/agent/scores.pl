# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Decides the promotion scores. Pacemaker promotes the running copy with the highest score that is not negative. The scores are
# permanent node attributes, and the primary's monitor sets them:
#
#   1001              the primary
#   1000, 990, ...    the standbys, from the most WAL to the least; negated if the lag exceeds maxlag
#   1                 a standby with another collation version, to which no preference moves the primary
#   -1                a node that is connected, but does not stream yet
#   -1000             a node that is not connected
#
# A score that cannot be set is left to the next monitor.
package Scores;
use strict;
use warnings;
use Common;
require 'server.pl';

my ( $PRIMARY, $STEP, $LAST_CHOICE, $NOT_STREAMING, $DISCONNECTED ) = ( 1001, 10, 1, -1, -1000 );
my $STREAMS = <<'SQL';
SELECT application_name, state, coalesce( pg_current_wal_lsn() - write_lsn, 0 ) FROM pg_stat_replication
ORDER BY write_lsn DESC NULLS LAST, application_name
SQL

# Returns the score of each node, for the rows of ask_streams. Other WAL clients take no rank.
sub rank_nodes {
    my ( $streams, $max_lag, @nodes ) = @_;
    my %scores = map { $_ => $DISCONNECTED } @nodes;
    my ( $next, %is_ranked ) = ( $BEST_STANDBY, $NODE => 1 );
    for my $stream ( grep { $scores{ $_->[0] } } @{$streams} ) {
        my ( $node, $state, $lag, $is_last_choice ) = @{$stream};
        next if $is_ranked{$node};
        $scores{$node} = $NOT_STREAMING;
        next if is_among( $state, qw(startup backup) );
        $scores{$node} = $max_lag && $lag > $max_lag ? -$next : $is_last_choice ? $LAST_CHOICE : $next;
        ( $next, $is_ranked{$node} ) = ( $next - $STEP, 1 );
    }
    return ( %scores, $NODE => $PRIMARY );
}

# Runs on the primary. Nodes that are offline keep their scores, and so do all nodes if the server has no connection left.
sub update {
    my ( $max_lag, @last_choices ) = @_;
    my $streams = ask_streams(@last_choices) // return;
    return if is_file_current( $streams, $max_lag );
    my %stored  = query_scores();
    my %changed = change_scores( \%stored, $streams, $max_lag );

    # After a start, a standby often connects at this moment. It could not be promoted until the next monitor.
    return if !grep { $_ < 0 } values %changed;
    $streams = ask_streams(@last_choices) // return;
    change_scores( { %stored, %changed }, $streams, $max_lag );
    return;
}

# Returns the rows of $STREAMS, or undef without an answer. A fourth column says whether the node is among the given nodes.
sub ask_streams {
    my (@last_choices) = @_;
    my $streams = Server::ask($STREAMS) // return;
    return [ map { [ @{$_}, is_among( $_->[0], @last_choices ) ] } @{$streams} ];
}

# Returns the scores that have changed.
sub change_scores {
    my ( $stored, $streams, $max_lag ) = @_;
    my %stored  = %{$stored};
    my %wanted  = rank_nodes( $streams, $max_lag, keys %stored );
    my @changed = grep { $stored{$_} ne $wanted{$_} } sort keys %stored;

    # Each change starts a transition, so no standby may overtake the primary in between.
    my $leads = ( $stored{$NODE} // '' ) =~ /^\d+$/ && $stored{$NODE} > $PRIMARY;
    for my $node ( sort { ( $leads ? 1 : -1 ) * ( $wanted{$a} <=> $wanted{$b} ) } @changed ) {
        set_score( $node, $wanted{$node} );
        log_warning("$node cannot be promoted: it does not stream from the primary, or lags by more than maxlag") if $wanted{$node} < 0;
    }
    return %wanted{@changed};
}

# Whether all nodes stream, and Pacemaker's file has their scores, which saves most of a monitor's CPU time. That file is out
# of date if Pacemaker cannot write it, so Pacemaker itself is still asked once a minute.
sub is_file_current {
    my ( $streams, $max_lag ) = @_;
    if ( abs( measure_age($SCORES_STAMP) ) >= 60 ) {
        touch_file($SCORES_STAMP);
        return 0;
    }
    my %stored = parse_scores( read_file($CIB_FILE) );
    my %wanted = rank_nodes( $streams, $max_lag, keys %stored );
    return !grep { $wanted{$_} < 0 || $wanted{$_} ne ( $stored{$_} // '' ) } keys %wanted;
}

# Returns the score of each node that is online; no node if Pacemaker does not answer.
sub query_scores {
    my @outputs = map { scalar start_program( @{$_} ) } [qw(cibadmin --query --scope=nodes)], [qw(crm_node --partition)];
    my ( $cib, $online ) = map { $_ ? join '', readline $_ : '' } @outputs;
    my %scores = parse_scores($cib);
    return %scores{ grep { exists $scores{$_} } split ' ', $online };
}

sub parse_scores { return parse_attribute( $_[0], "master-$INSTANCE" ) }

# Returns each node's value of a permanent attribute in a CIB. The value is empty for a node without that attribute.
sub parse_attribute {
    my ( $cib, $attribute ) = @_;
    my ($nodes) = $cib =~ m{<nodes>(.*?)</nodes>}s or return;
    my %values;
    for my $node ( split /<node\b/, $nodes ) {
        my ($name) = $node =~ /\buname="([^"]+)"/ or next;
        $values{$name} = $node =~ /<nvpair(?=[^>]* name="\Q$attribute\E")[^>]* value="([^"]*)"/ ? $1 : '';
    }
    return %values;
}

# Returns the other nodes that have the primary's score in Pacemaker's file. A former primary keeps it while it is offline.
sub list_primaries {
    my %scores = parse_scores( read_file($CIB_FILE) );
    return grep { $_ ne $NODE && $scores{$_} eq $PRIMARY } sort keys %scores;
}

# --- A start without a primary

# For a copy that was stopped cleanly as the primary: if no copy can be promoted, as in a new cluster, this copy is.
sub offer_former_primary {
    my %scores = query_scores() or return;
    return if grep { /^[^-]/ } values %scores;
    return set_score( $NODE, 1 );
}

# Returns the nodes with a copy that Corosync has not seen since its start here: they may have newer data. Returns none if
# tuchanka's own commands have started the cluster, because they compare the copies first.
sub list_unseen_nodes {
    my (%copies) = @_;
    my ( $agreed, $began ) = map { ( stat $_ )[9] // 0 } "$RUN/start-agreed", $ENV{COROSYNC_PID} // '/run/corosync.pid';
    return if !%copies;
    return if $agreed && $agreed >= $began;
    my %seen = map { /^runtime\.members\.(\d+)\./ ? ( $1, 1 ) : () } qx{corosync-cmapctl runtime.members};
    delete @seen{ qx{corosync-cpgtool -d ,} =~ /^tuchanka-waiting,\d+,(\d+)/mg };    # these nodes run Corosync alone
    return map { $copies{$_} } grep { !$seen{$_} } sort keys %copies;
}

# Returns whether the copy has to wait for other nodes. The arguments map Corosync's node IDs to the nodes with a copy.
sub withdraw_if_alone {
    my @unseen = list_unseen_nodes(@_) or return 0;
    replace_file( $ALONE_MARK, "@unseen\n" );
    set_score( $NODE, undef );
    print STDERR "WARNING: $INSTANCE is not promoted: @unseen may have newer data, and was not seen since the start\n";
    return 1;
}

# The wait ends when all nodes were seen, or when the monitor of a primary has given this copy a score.
sub end_wait {
    if ( !read_score($NODE) ) {
        return if list_unseen_nodes(@_);
        set_score( $NODE, 1 );
    }
    return unlink $ALONE_MARK;
}

1;
