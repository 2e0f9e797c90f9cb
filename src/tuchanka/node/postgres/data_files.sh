#!/bin/sh
# data_files.py describes the verbs. This runs as postgres, so no link leads further than postgres can go itself.
# Each verb may be killed anywhere and run again. The order makes that safe: a data directory is renamed before its
# tablespaces are put aside, and a copy gets its final name when its tablespaces are in their place.
# Renames are flushed, so that the order also holds across disks after a power cut.
# Arguments: the verb, the data directory, the major version, the topology's WAL directory or "", the locations.
set -e
verb=$1 data=$2 version=$3 named_wal=$4
shift 4
name=${data##*/} old=$data.old half=$data.old.half copying=$data.copying mark=tuchanka.set-aside

location() {    # of a tablespace, from where a link leads
    case $1 in
        */"$name".old | */"$name".copying | */"$name".rewinding | */"$name".spread) echo "${1%/*}" ;;
        *) echo "$1" ;;
    esac
}
# What precedes a deletion asks the shell itself, or ends the script if a program gives no answer.
has() { set -- "$1/PG_${version}_"*; [ -e "$1" ]; }
# shellcheck disable=SC3013 # dash and bash have -ef
is_wal_of() { [ "$1/pg_wal" -ef "$2" ] || [ "$(wal "$1")" = "$2" ]; }
is_mounted() { mountpoint -q "$1" && return; case $? in 1 | 32) return 1 ;; *) exit 1 ;; esac; }
folder() { [ -d "$1" ] || { mkdir -p "$1" && chmod "${2:-700}" "$1"; }; }
is_fixed() { is_mounted "$1" || { [ -d "$1" ] && [ ! -w "${1%/*}/" ]; }; }    # it can't be renamed
flush_name() { [ ! -r "${1%/*}/" ] || sync "${1%/*}/"; }
move() { folder "$2" && mv "$1/PG_${version}_"* "$2/" && sync "$2"; }
lead() { ln -sfn "$2" "$1.new" && mv -T "$1.new" "$1" && flush_name "$1"; }
each() {        # FOLDER FUNCTION: call it with each link of a data directory, where it leads, and the location
    for link in "$1"/pg_tblspc/*; do
        case $link in *.new) rm -f "$link" ;; esac
        [ -L "$link" ] || continue
        target=$(readlink "$link") || exit
        "$2" "$link" "$target" "$(location "$target")"
    done
}

wal() { [ ! -L "$1/pg_wal" ] || readlink "$1/pg_wal"; }      # where a data directory has it, if that is elsewhere
wal_home() {    # where it belongs; "$data.wal" leads there while there is no data
    for link in "$data/pg_wal" "$old/pg_wal" "$data.wal"; do
        [ -L "$link" ] || continue
        link=$(readlink "$link")
        if is_fixed "$link"; then echo "$link/$name"; else echo "${link%.old}"; fi
        return
    done
    echo "$named_wal"
}
clear_wal() {   # FOLDER, which may be a disk's own, with others in it
    if is_fixed "$1"; then
        find "$1" -mindepth 1 -maxdepth 1 ! -name lost+found ! -name "$name" ! -name "$name.*" -exec rm -rf {} +
    else
        rm -rf "$1"
    fi
}
drop_wal() {    # that of a data directory which goes; never the one that is in use
    of_it=$(wal "$1")
    if [ -n "$of_it" ] && ! is_wal_of "$data" "$of_it"; then clear_wal "$of_it"; fi
}
move_wal() {    # DATA TO: it gets another name, and the link follows
    from=$(wal "$1")
    if [ -z "$from" ] || [ -z "$2" ] || [ "$from" = "$2" ] || is_fixed "$from"; then return; fi
    if [ -e "$from" ]; then rm -rf "$2" && mv "$from" "$2" && flush_name "$2"; fi
    lead "$1/pg_wal" "$2"
}
keep_lost_wal() {   # the WAL disk has outlived the data directory, and may have commits that no other node has
    [ -d "$named_wal" ] || return 0
    files=$(ls -A "$named_wal")
    [ -n "$files" ] || return 0
    if ! is_wal_of "$data" "$named_wal" && ! is_wal_of "$old" "$named_wal.old"; then
        rm -rf "$named_wal.old"
        mv "$named_wal" "$named_wal.old"
    fi
}

put_aside() {   # the tablespaces of $old, which was $data until now
    [ "$2" != "$3/$name.old" ] || return 0
    for from in "$2" "$3/$name.rewinding" "$3"; do
        if ! has "$3/$name.old" && has "$from"; then move "$from" "$3/$name.old"; fi
    done
    lead "$1" "$3/$name.old"
    rm -rf "$3/$name.rewinding"
}
put_in_place() {    # the tablespaces of $copying; what is in the way belongs to no data directory any more
    [ "$2" != "$3" ] || return 0
    if has "$3" && has "$3/$name.old"; then rm -rf "$3/PG_${version}_"*; fi
    if has "$3"; then move "$3" "$3/$name.old"; fi
    sync -f "$2"
    lead "$1" "$3"
    if has "$2"; then move "$2" "$3"; fi
    rm -rf "$2"
}
keep() {        # a copy for $half
    rm -rf "$3/$name.old"
    folder "$3/$name.old"
    if has "$2"; then cp -a --reflink=auto "$2/PG_${version}_"* "$3/$name.old/"; fi
    sync -f "$3/$name.old"
    lead "$1" "$3/$name.old"
}
part_from_others() {
    [ "$2" = "$3" ] || return 0
    if has "$3"; then move "$3" "$3/$name.rewinding"; else folder "$3/$name.rewinding"; fi
    lead "$1" "$3/$name.rewinding"
}
join_others() {
    if [ "$2" != "$3" ] && has "$2"; then move "$2" "$3"; fi
    lead "$1" "$3"
    rm -rf "$3/$name.rewinding"
}
take_back() {   # the tablespaces of $old, in place of what a failed recovery has left
    if [ "$2" != "$3" ] && has "$2"; then rm -rf "$3/PG_${version}_"*; fi
    join_others "$@"
    rm -rf "$3/$name.old"
}
delete_own() { rm -rf "$3/PG_${version}_"* "$3/$name.rewinding"; }
delete_copying() {
    rm -rf "$3/$name.copying"
    if [ "$2" = "$3" ] && [ ! -e "$data" ]; then rm -rf "$3/PG_${version}_"*; fi
}
delete_old() { rm -rf "$3/$name.old"; }

carry() {       # FROM TO LINK: move a directory of $copying, which may go to a disk that a live server uses
    if [ -e "$1" ] && [ ! -L "$1" ] && [ "$1" != "$2" ]; then
        rm -rf "$2"
        echo "$2" >> "$copying/tuchanka.spread"
        if ! cp -al "$1" "$2" 2> /dev/null; then
            rm -rf "$2"
            [ "$(du -sk "$1" | cut -f 1)" -lt $(($(df -k --output=avail "${2%/*}" | tail -n 1) * 9 / 10)) ] ||
                { echo "${2%/*} has no space for a second copy; free disk space, or pass --in-place" >&2 && exit 1; }
            cp -a "$1" "$2"
        fi
        sync -f "$2"
        mv "$1" "$1.moved"
    fi
    lead "$3" "$2"
    rm -rf "$1.moved"
}
take_place() {
    each "$copying" put_in_place
    move_wal "$copying" "$(wal_home)"
    mv "$copying" "$data"
    rm -f "$data.wal"
}

finish() {
    if [ -e "$data" ] || [ ! -e "$old" ]; then return; fi
    each "$old" put_aside
    move_wal "$old" "$(wal_home).old"
}
delete() {      # what is half deleted says so, and is no data without its control file
    [ ! -e "$data" ] || touch "$data/deleted"
    rm -f "$data/global/pg_control"
    flush_name "$data/global/pg_control"
    each "$data" delete_own
    if [ -n "$(wal "$data")" ]; then
        lead "$data.wal" "$(wal "$data")"
        clear_wal "$(wal "$data")"
    fi
    rm -rf "$data"
}
drop_copies() {
    finish
    each "$copying" delete_copying
    drop_wal "$copying"
    rm -rf "$copying"
    [ -e "$old" ] || { each "$half" delete_old && drop_wal "$half"; }
    rm -rf "$half"
}
aside() {       # where there is an old one already, an earlier copy has not come to anything: the oldest stays
    [ -z "$(find "$data" -maxdepth 0 -type d -empty 2>/dev/null)" ] || rmdir "$data"
    if [ -e "$data/deleted" ] || { [ -e "$data" ] && [ -e "$old" ]; }; then delete; fi
    if [ -e "$data" ]; then mv "$data" "$old"; flush_name "$old"; fi
    finish
}

# A killed run may have left the mark in the live data, which must not take it to $old.
[ ! -e "$data/$mark" ] || rm "$data/$mark"
case $verb in
    prepare)
        folder "${data%/*}" 755
        drop_copies
        keep_lost_wal
        for one in "$@"; do
            folder "$one"
            rm -rf "$one/$name.copying"
        done
        home=$(wal_home)
        if [ -n "$home" ]; then
            rm -rf "$home.copying"
            folder "$home.copying"
            echo "$home.copying"
        fi
        ;;
    name-wal-copy)
        home=$(wal_home)
        echo "${home:+$home.copying}"
        ;;
    take-place)
        aside
        sync -f "$copying"
        [ ! -L "$copying/pg_wal" ] || [ ! -e "$copying/pg_wal" ] || sync -f "$copying/pg_wal/"
        rm -f "$data.rewinding"
        take_place
        ;;
    spread)
        copying=$1 home=$(wal_home)
        shift
        while [ $# -gt 0 ]; do
            carry "$(readlink "$copying/pg_tblspc/$1")" "$2/$name.spread" "$copying/pg_tblspc/$1"
            shift 2
        done
        [ -z "$home" ] || carry "$copying/pg_wal" "$home.spread" "$copying/pg_wal"
        sync -f "$copying"
        ;;
    drop-spread)
        [ -e "$1/tuchanka.spread" ] || exit 0
        grep '\.spread$' "$1/tuchanka.spread" | while IFS= read -r spread; do rm -rf "$spread"; done
        ;;
    swap)       # until both marks are gone, no cluster starts the new data, and put-back returns to the old data
        copying=$1
        keep_lost_wal
        if [ -e "$data/global/pg_control" ] && [ ! -e "$data.rewinding" ]; then
            [ ! -e "$old" ] || { echo "$old is in the way; repeat the command" >&2 && exit 1; }
            touch "$data/$mark"
            sync "$data"
        fi
        aside
        touch "$data.rewinding"
        take_place
        flush_name "$data"
        rm -f "$data.rewinding" "$old/$mark" "$data/tuchanka.spread"
        [ ! -e "$old" ] || sync "$old"
        ;;
    keep-copy)
        drop_copies
        cp -a --reflink=auto "$data" "$half"
        each "$half" keep
        if [ -L "$data/pg_wal" ]; then
            kept=$(wal_home).old
            rm -rf "$kept"
            cp -a --reflink=auto "$(wal "$data")" "$kept"
            sync -f "$kept"
            lead "$half/pg_wal" "$kept"
        fi
        sync -f "$half"
        mv "$half" "$old"
        ;;
    link-wal)
        rm -rf "$named_wal.copying"
        if [ ! -L "$data/pg_wal" ]; then
            rm -rf "$named_wal"
            mv "$data/pg_wal" "$named_wal"
            lead "$data/pg_wal" "$named_wal"
        fi
        sync -f "$named_wal"
        ;;
    put-aside) aside ;;
    put-back)
        [ -e "$old" ] || exit 0
        finish
        delete
        each "$old" take_back
        move_wal "$old" "$(wal_home)"
        rm -f "$data.wal" "$data.rewinding"
        mv "$old" "$data"
        rm -f "$data/$mark"
        ;;
    part)
        for one in "$@"; do folder "$one"; done
        each "$data" part_from_others
        ;;
    join) each "$data" join_others ;;
    delete) delete ;;
    drop-copies) drop_copies ;;
    drop-old)
        if [ -e "$old/$mark" ]; then
            echo "$old was the only current copy when a recovery began; move or delete it yourself" >&2
            exit 1
        fi
        rm -rf "$half"
        [ ! -e "$old" ] || mv "$old" "$half"
        each "$half" delete_old
        each "$data" delete_old
        drop_wal "$half"
        [ -z "$named_wal" ] || is_wal_of "$data" "$named_wal.old" || rm -rf "$named_wal.old"
        rm -rf "$half"
        ;;
    *) exit 2 ;;
esac
flush_name "$data"
