use strict;
use warnings;
use Table;

subject 'storage_progress.pl', 'StorageProgress';

table find_counter => { args => ['data'], find_mount => list(qw(/ ext4 disk)) },
    [ 'a block device has its own counter', '= CODE*', count_writes => sub { @_ ? 5 : undef } ],
    [ 'an unknown device has none',         '=' ];
