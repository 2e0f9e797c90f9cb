# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# The part of ocf:tuchanka:pgsqlms for a synchronous pair: no copy is promoted without the consent of its keeper.
#
# The keeper is asked after the election, so that of two complete copies the copy with more WAL is promoted. The sole
# copy needs no election. A refusal is also expressed as a score, so that Pacemaker does not try again.
package Pair;
use strict;
use warnings;
BEGIN { push @INC, __FILE__ =~ s{/[^/]*$}{}r }    # fence_commits loads this file without the agent
use Common;

my ( $PROMOTE_S, $TELL_S, $START_S ) = ( 12, 3, 30 );
my %SCORES = ( sole => 1001, yes => 1 );

# Returns the keeper's answer, or an empty string if there is none in so many seconds.
sub ask {
    my ( $name, $request, $seconds ) = @_;
    socket( my $keeper, $AF_UNIX, $SOCK_STREAM, 0 ) or return '';
    set_timeout( $keeper, $seconds );
    connect( $keeper, pack_address("$PAIR_RUN/$name/socket") ) or return '';
    local $SIG{PIPE} = 'IGNORE';
    syswrite $keeper, $request;
    return ( readline($keeper) // '' ) =~ s/\n//r;
}

# Returns the first true result of a function, or its last result after so many seconds.
sub poll {
    my ( $seconds, $every_s, $find ) = @_;
    my ( $deadline, $found ) = read_clock() + $seconds;
    pause($every_s) until ( $found = $find->() ) || read_clock() > $deadline;
    return $found;
}

sub is_sole { return -e $SOLE_MARK }

# Returns when commits wait for the standby again, or after $START_S.
sub await_standby { return poll( $START_S, 0.2, sub { !is_sole() } ) }

# Returns when the other copy of an instance is sole or the primary, or after $TELL_S.
sub await_primary { my ($name) = @_; return poll( $TELL_S, 0.05, sub { is_replaced($name) } ) }

sub is_replaced { return ask( $_[0] // $INSTANCE, 'replaced', $TELL_S ) eq 'yes' }

# Returns the keeper's answer. A keeper that systemd is starting is awaited for so many seconds.
sub ask_for_promotion { return poll( $_[0], 0.02, sub { ask( $INSTANCE, 'promote', $PROMOTE_S ) } ) }

# The argument is called if the keeper refuses.
sub allow_promotion {
    my ($on_refusal) = @_;
    my $answer = ask_for_promotion($PROMOTE_S);
    return 1 if $answer eq 'yes';
    $on_refusal->() if $answer && $on_refusal;
    set_score( $NODE, -1 );
    my $reason = $answer ? 'this copy may lack acknowledged commits' : "pair-keeper\@$INSTANCE.service does not answer";
    exit report_failure( $ERR_GENERIC, $reason );
}

# Arguments: the timeline and the position of the shutdown checkpoint, if the demotion has written one.
sub note_demotion { return @_ && is_sole() && ask( $INSTANCE, "demoted @_", $TELL_S ) }

sub note_stop { return is_sole() && ask( $INSTANCE, 'stopped', $TELL_S ) }

# A standby that may be promoted while there is no primary gets a score: otherwise only a primary's monitor gives scores.
sub offer_standby {
    my $score = $SCORES{ ask( $INSTANCE, 'chance', $TELL_S ) } // return;
    return if $score == $SCORES{yes} && awaits_peer();
    set_score( $NODE, $score ) if !LastRecord::has_refused() && read_score($NODE) < $score;
    return;
}

# After a cold start, the copy that the nodes have chosen gets some time for the start of its Pacemaker.
sub awaits_peer {
    return abs( measure_age("$RUN/start-agreed") ) < $START_S && 1 == grep { /^crmd/ } split /\n/, read_output( 'corosync-cpgtool', '-d', ',' );
}

1;
