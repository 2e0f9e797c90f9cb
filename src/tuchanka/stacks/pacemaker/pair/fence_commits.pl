#!/usr/bin/perl
# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# The fence agent fence_commits, the first fencing level of a cluster whose instances are all synchronous pairs. It
# succeeds if this node is alone, has quorum, and has the sole copy of every instance: the other node can then
# acknowledge no commit. That node's watchdog still resets it. In every other case Pacemaker tries the next level.
#
# Parameters come by standard input (FenceAgentAPI); "instances" lists all instances of the cluster.
use strict;
use warnings;

my $ANSWER_S = 3;
my %option   = @ARGV ? ( action => $ARGV[-1] =~ s/^.*=//r ) : do { local $/; ( <STDIN> // '' ) =~ /^\s*(\w+)\s*=\s*(.*?)\s*$/mg };
my $action   = $option{action} // 'reboot';

exit 0 if $action =~ /^(?:monitor|on|validate-all)$/;
if ( $action eq 'metadata' ) {
    print <DATA>;
    exit 0;
}
my @instances = split /,/, $option{instances} // '';
exit 1 if $action !~ /^(?:off|reboot)$/ || !@instances;
require( $ENV{TUCHANKA_PAIR_PL} // '/usr/lib/ocf/resource.d/tuchanka/pair.pl' );
exit( ( grep { Pair::ask( $_, 'fence', $ANSWER_S ) ne 'yes' } @instances ) ? 1 : 0 );

__DATA__
<?xml version="1.0" ?>
<resource-agent name="fence_commits" shortdesc="Fences the commits of the other node of synchronous pairs">
<longdesc>Succeeds if the other node can no longer acknowledge a commit.</longdesc>
<parameters>
<parameter name="action" unique="0" required="0">
<content type="string" default="reboot"/><shortdesc lang="en">Fencing action</shortdesc>
</parameter>
<parameter name="instances" unique="0" required="1">
<content type="string"/><shortdesc lang="en">All instances of the cluster, separated by commas</shortdesc>
</parameter>
</parameters>
<actions><action name="off"/><action name="reboot"/><action name="monitor"/><action name="metadata"/></actions>
</resource-agent>
