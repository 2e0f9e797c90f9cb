#!/bin/sh
# shared_directory VERB DIRECTORY PATH [NAME]: one node's part in the test of an archive's shared directory.
#
# PATH is the archive's own subdirectory of DIRECTORY. Only "mounted" runs as root, whose rights a file server may squash.
#
#   mounted  fail unless DIRECTORY is on a mounted file system; nothing is changed
#   offer    make the private directory NAME in PATH, with a link as pgBackRest makes them
#   answer   write into the directory that another node has offered
#   remove   delete the directory that was offered
#
# A failure is one line: what is wrong, a semicolon, what to do.
set -eu
verb=$1 directory=$2 path=$3 name=${4-}
fail() { echo "$1; $2" >&2; exit 1; }
whoami="postgres (user ID $(id -u))"

case $verb in
    mounted)
        mount_it="mount the shared file system there on every node, also at boot"
        [ -d "$directory" ] || fail "the archive's directory $directory does not exist" "$mount_it"
        ls "$directory/" > /dev/null 2>&1 || true # triggers an automounter; root need not be allowed to read it
        point=$(findmnt --noheadings --output TARGET --target "$directory" | tail -n 1)
        [ "$point" != / ] || fail "the archive's directory $directory is on the root file system" "$mount_it"
        ;;
    offer)
        mkdir -m 700 "$path/$name" 2> /dev/null || fail "$whoami can't write to $path" \
            "give it to that user ID on the file server, and mount it read-write"
        ln -s . "$path/$name/link" 2> /dev/null || fail "$directory can't hold symbolic links, which pgBackRest needs" \
            "use NFS or another POSIX file system, or a repository host"
        ;;
    answer)
        for closed in "$directory" "$path"; do
            [ ! -d "$closed" ] || [ -x "$closed" ] || fail \
                "$whoami can't enter $closed, which belongs to user ID $(stat -c %u "$closed")" \
                "give postgres the same user ID on every node"
        done
        [ -d "$path/$name" ] || fail "$directory is not shared: a file that another node wrote there is missing" \
            "mount the same file system there on every node"
        touch "$path/$name/answer" 2> /dev/null || fail \
            "$whoami can't write to a directory in $path that another node made as user ID $(stat -c %u "$path/$name")" \
            "give postgres the same user ID on every node, and mount it read-write"
        ;;
    remove) rm -rf "${path:?}/${name:?}" ;;
    *) exit 2 ;;
esac
