# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
#
# Keeps a standby from being promoted if its glibc or ICU sorts otherwise than the primary's, with which the indexes were built.
#
# A copy's "versions" are those of its libraries that differ from the versions in pg_database; normally there are none. Each
# monitor publishes them in a permanent node attribute. A streaming standby with other versions than the primary's gets the
# lowest score, and a mark, which outlasts the primary and Pacemaker. The mark forbids a promotion until an
# administrator renames it.
package Collation;
use strict;
use warnings;
use Common;
require "$_.pl" for qw(server scores);

my $ATTRIBUTE = "collation-$INSTANCE";
my $ACCEPTED  = "$DATA.accepted-collation";
my $OLDEST    = 15;    # the first version that records a database's collation version
my $VERSIONS  = <<'SQL';
SELECT 'versions', coalesce( string_agg( DISTINCT actual, ',' ORDER BY actual ), '' )
FROM pg_database, pg_database_collation_actual_version( oid ) actual WHERE datcollversion <> actual
SQL

# Returns the versions of each node, from Pacemaker's file.
sub read_published { return Scores::parse_attribute( read_file($CIB_FILE), $ATTRIBUTE ) }

# Returns the versions of the running server, or undef without an answer.
sub query_versions {
    my ($major) = read_file("$DATA/PG_VERSION") =~ /^(\d+)/;
    return if ( $major // 0 ) < $OLDEST;
    my ($row) = Server::fetch_rows($VERSIONS);
    return $row && $row->[1];
}

# For the monitor of a running copy: publishes its versions, and sets or removes its mark.
sub update {
    my ( $is_primary, $is_streaming ) = @_;
    my $versions = query_versions() // return;
    $versions = '' if !$is_primary && $versions eq read_file($ACCEPTED);
    my %published = read_published();
    if ( $versions ne ( $published{$NODE} // '' ) ) {
        system qw(crm_attribute --quiet --lifetime=forever), "--node=$NODE", "--name=$ATTRIBUTE", $versions ? "--update=$versions" : '--delete';
    }
    return remove_mark() if $is_primary || !$versions;
    return if !$is_streaming;
    my @primaries = Scores::list_primaries() or return;
    return is_among( $versions, @published{@primaries} ) ? remove_mark() : write_mark($versions);
}

sub remove_mark { return -e $COLLATION_MARK && Server::run_as_owner( sub { unlink $COLLATION_MARK } ) }

sub write_mark {
    my ($versions) = @_;
    return if read_file($COLLATION_MARK) eq $versions;
    my $file = Server::open_as_owner( '>', $COLLATION_MARK ) or return log_warning("cannot write $COLLATION_MARK: $!");
    print {$file} $versions;
    sync_file( $file, find_parent($DATA) );
    return log_warning( 'this standby is not promoted: ' . describe_mark() );
}

sub describe_mark { return "its collation version differs from the primary's; to accept that, rename $COLLATION_MARK to $ACCEPTED" }

# For the primary: returns the nodes whose versions differ from its own.
sub list_differing_nodes {
    my %published = read_published();
    return grep { $published{$_} && $published{$_} ne ( $published{$NODE} // '' ) } sort keys %published;
}

# Returns why this standby may not be promoted, or nothing. Its libraries may have been replaced since the last monitor.
sub check_promotion {
    update( 0, 0 );
    return if !-e $COLLATION_MARK;
    set_score( $NODE, -1 );
    return describe_mark();
}

1;
