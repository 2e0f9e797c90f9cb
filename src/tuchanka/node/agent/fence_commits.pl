#!/usr/bin/perl
# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# The fence agent fence_commits, the first fencing level of a cluster whose instances are all synchronous pairs. It
# succeeds if this node is alone, has quorum, and has the sole copy of every instance: the other node can then
# acknowledge no commit. That node's watchdog still resets it. In every other case Pacemaker tries the next level.
#
# Pacemaker then takes a live node for off, and would start every resource a second time. So the agent fails while the CIB
# has a resource that is not part of a pair, or does not answer. The action "unprotected" prints these resources.
#
# Parameters come by standard input (FenceAgentAPI); "instances" lists all instances of the cluster.
use strict;
use warnings;

my ( $CIB_S, $ANSWER_S, $LEASE_LOOKS ) = ( $ENV{TUCHANKA_CIB_S} // 2, 3, 60 );
my %option = @ARGV ? ( action => $ARGV[-1] =~ s/^.*=//r ) : do { local $/; ( <STDIN> // '' ) =~ /^\s*(\w+)\s*=\s*(.*?)\s*$/mg };
my $action = $option{action} // 'reboot';

sub refuse {
    print STDERR "the commit fence does not apply: $_[0]\n";
    exit 1;
}

sub read_cib {
    my $pid = open( my $answer, '-|', qw(cibadmin --query --scope configuration) ) or refuse("cannot run cibadmin ($!)");
    local $SIG{ALRM} = sub { kill 'KILL', $pid };
    alarm $CIB_S;
    my $cib         = join '', readline $answer;
    my $is_complete = close($answer) && $cib =~ m{</configuration>};
    alarm 0;
    refuse('the CIB does not answer') if !$is_complete;
    return $cib =~ s/<!--.*?-->//sgr;
}

# Returns the attributes of each element with this tag. Pacemaker writes every value in double quotes.
sub find_elements {
    my ( $cib, $tag ) = @_;
    return map { +{/([\w-]+)="([^"]*)"/g} } $cib =~ /<$tag(\s(?:[^>"]|"[^"]*")*)>/g;
}

# Returns instance => the resource of its proxies' VIP.
sub map_proxy_vips {
    my ( $cib, @instances ) = @_;
    my %resources = map { ( $_->{id} // '' => $_->{rsc} ) } find_elements( $cib, 'rsc_location' );
    return map { ( $_ => $resources{"$_-proxies"} ) } grep { $resources{"$_-proxies"} } @instances;
}

# Pacemaker starts the proxies' VIP without a promotion, so the other node's lease on it must be over (lease.nft).
# It usually is, because it ends before this node forms its own membership.
sub outlast_lease {
    my ($instance) = @_;
    for ( 1 .. $LEASE_LOOKS ) {
        my $granted = qx(nft list set inet tuchanka-lease-$instance granted);
        last   if $?;
        return if $granted !~ /elements/;
        select undef, undef, undef, 0.05;
    }
    refuse("the other node may still answer at the VIP of the proxies of $instance");
}

# The parts of a pair are its servers, the agent for its failback, the VIPs that can run only beside its servers, and the
# VIP of its proxies.
sub list_unprotected {
    my ( $cib, @instances ) = @_;
    my %agents = map { ( $_ => 'ocf:tuchanka:pgsqlms', "$_-home" => 'ocf:tuchanka:caught-up' ) } @instances;
    my %proxy_vips = map_proxy_vips( $cib, @instances );
    $agents{$_} = 'ocf:heartbeat:IPaddr2' for values %proxy_vips;
    for my $colocation ( find_elements( $cib, 'rsc_colocation' ) ) {
        my ( $name, $with, $score ) = map { $_ // '' } @{$colocation}{qw(rsc with-rsc score)};
        next if $name !~ /-vip$/ || $score ne 'INFINITY';
        $agents{$name} = 'ocf:heartbeat:IPaddr2' if grep { $with eq "$_-clone" } @instances;
    }
    my @unprotected;
    for my $resource ( map { find_elements( $cib, $_ ) } qw(primitive bundle) ) {
        my $agent = join ':', map { $_ // '' } @{$resource}{qw(class provider type)};
        next if $agent =~ /^stonith:/;
        push @unprotected, $resource->{id} if $agent ne ( $agents{ $resource->{id} } // '' );
    }
    return @unprotected;
}

exit 0 if $action =~ /^(?:monitor|on|validate-all)$/;
if ( $action eq 'metadata' ) {
    print <DATA>;
    exit 0;
}
my @instances = split /,/, $option{instances} // '';
exit 1 if $action !~ /^(?:off|reboot|unprotected)$/ || !@instances;

# The CIB comes first, because a keeper that agrees also shuts the other node out.
my $cib         = read_cib();
my @unprotected = list_unprotected( $cib, @instances );
if ( $action eq 'unprotected' ) {
    print map { "$_\n" } @unprotected;
    exit 0;
}
refuse("it does not protect @unprotected") if @unprotected;
require( $ENV{TUCHANKA_PAIR_PL} // '/usr/lib/ocf/resource.d/tuchanka/pair.pl' );
exit 1 if grep { Pair::ask( $_, 'fence', $ANSWER_S ) ne 'yes' } @instances;
my %proxy_vips = map_proxy_vips( $cib, @instances );
outlast_lease($_) for keys %proxy_vips;
exit 0;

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
