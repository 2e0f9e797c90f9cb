# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# The part of ocf:tuchanka:pgsqlms for a synchronous pair: no copy is promoted without the word of its keeper.
#
# The keeper is asked after PAF's election, so that of two complete copies the copy with more WAL is promoted. The sole
# copy needs no election. A refusal is also expressed as a score, so that Pacemaker does not try again.
#
# patch_paf.pl inserts both into PAF. What is called here without a definition is in last_record.pl.
package Pair;
use strict;
use warnings;

my $RUN  = $ENV{TUCHANKA_PAIR_RUN}  // '/run/tuchanka-pair';
my $KEPT = $ENV{TUCHANKA_PAIR_KEPT} // '/var/lib/tuchanka/pair';
my ( $AF_UNIX, $SOCK_STREAM, $SOL_SOCKET, $SO_RCVTIMEO, $SO_SNDTIMEO ) = ( 1, 1, 1, 20, 21 );
my ( $PROMOTE_S, $TELL_S ) = ( 12, 3 );
my %SCORES = ( sole => 1001, yes => 1 );

my ($instance) = ( $ENV{OCF_RESOURCE_INSTANCE} // '' ) =~ /^([^:]*)/;
my $here = $ENV{OCF_RESKEY_CRM_meta_on_node} // '';

# Returns the keeper's answer, or an empty string if there is none in so many seconds.
sub ask {
    my ( $name, $request, $seconds ) = @_;
    socket( my $keeper, $AF_UNIX, $SOCK_STREAM, 0 ) or return '';
    setsockopt $keeper, $SOL_SOCKET, $_, pack 'l! l!', $seconds, 0 for $SO_RCVTIMEO, $SO_SNDTIMEO;
    connect( $keeper, pack 'S a*', $AF_UNIX, "$RUN/$name/socket\0" ) or return '';
    local $SIG{PIPE} = 'IGNORE';
    syswrite $keeper, $request;
    return ( readline($keeper) // '' ) =~ s/\n//r;
}

sub is_sole { return -e "$KEPT/$instance.sole" }

# A keeper that systemd is restarting is waited for.
sub allow_promotion {
    my ( $end, $answer ) = ( time + $PROMOTE_S, '' );
    until ( ( $answer = ask( $instance, 'promote', $PROMOTE_S ) ) || time > $end ) {
        select undef, undef, undef, 0.1;
    }
    return 1 if $answer eq 'yes';
    LastRecord::set_score( $here, -1 );
    my $why = $answer ? 'this copy may lack acknowledged commits' : "pair-keeper\@$instance.service does not answer";
    print STDERR "ocf-exit-reason:$why\n";
    exit 1;
}

# Arguments: the timeline and the position of the shutdown checkpoint, if the demotion has written one.
sub note_demotion { return @_ && is_sole() && ask( $instance, "demoted @_", $TELL_S ) }

sub note_stop { return is_sole() && ask( $instance, 'stopped', $TELL_S ) }

# A standby that may be promoted while there is no primary gets a score: PAF gives scores only on a primary.
sub offer_standby {
    my $score = $SCORES{ ask( $instance, 'chance', $TELL_S ) } // return;
    LastRecord::set_score( $here, $score ) if !LastRecord::has_refused() && LastRecord::score($here) < $score;
    return;
}

1;
