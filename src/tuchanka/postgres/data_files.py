"""A data directory and its tablespaces, moved, kept, copied and deleted as the one thing that they are.

A tablespace lies outside, often on another disk: ``pg_tblspc`` in the data directory has a link to its location, and
there a folder ``PG_VERSION_…`` is PostgreSQL's. What is put beside the data directory ``DATA`` (``DATA.old`` …) has
its tablespaces in a folder of that name in the same locations, and its links lead there: so it is whole, and could be
started. Nothing is ever copied to another disk, and what else lies in a location is left alone.

So it is with the WAL where ``pg_wal`` is a link to a folder ``WAL``: that of ``DATA.old`` is in ``WAL.old``. Where a
disk is mounted at that folder itself, which can't be renamed, a copy gets a folder of its own on that disk.
"""

from collections.abc import Iterable
from typing import Literal

from tuchanka.instance_paths import InstancePaths
from tuchanka.providers.base import Runner

MOVE_S = 3600.0
Verb = Literal["prepare", "take-place", "keep-copy", "put-aside", "drop-old", "drop-copies", "delete", "part", "join"]
# Each verb may be killed anywhere and run again. The order makes that safe: a data directory is renamed before its
# tablespaces are put aside, and a copy gets its final name when its tablespaces are in their place.
SCRIPT = r"""
set -e
verb=$1 data=$2 version=$3 owner=$4
shift 4
name=${data##*/} old=$data.old half=$data.old.half copying=$data.copying

location() {    # of a tablespace, from where a link leads
    case $1 in
        */"$name".old | */"$name".copying | */"$name".rewinding) echo "${1%/*}" ;;
        *) echo "$1" ;;
    esac
}
has() { ls -d "$1/PG_${version}_"* >/dev/null 2>&1; }
folder() { [ -d "$1" ] || { mkdir -p "$1" && chmod "${2:-700}" "$1"; } && chown "$owner:" "$1"; }
move() { folder "$2" && mv "$1/PG_${version}_"* "$2/"; }
lead() { ln -sfn "$2" "$1.new" && chown -h "$owner:" "$1.new" && mv -T "$1.new" "$1"; }
each() {        # FOLDER FUNCTION: call it with each link of a data directory, where it leads, and the location
    for link in "$1"/pg_tblspc/*; do
        case $link in *.new) rm -f "$link" ;; esac
        [ ! -L "$link" ] || "$2" "$link" "$(readlink "$link")" "$(location "$(readlink "$link")")"
    done
}

wal() { readlink "$1/pg_wal" || true; }      # where a data directory has it, if that is elsewhere
wal_home() {    # where it belongs; "$data.wal" leads there while there is no data
    for link in "$data/pg_wal" "$old/pg_wal" "$data.wal"; do
        [ -L "$link" ] || continue
        link=$(readlink "$link")
        if mountpoint -q "$link"; then echo "$link/$name"; else echo "${link%.old}"; fi
        return
    done
}
clear_wal() {   # FOLDER, which may be a disk's own, with others in it
    if mountpoint -q "$1"; then
        find "$1" -mindepth 1 -maxdepth 1 ! -name lost+found ! -name "$name" ! -name "$name.*" -exec rm -rf {} +
    else
        rm -rf "$1"
    fi
}
drop_wal() {    # that of a data directory which goes; never the one that is in use
    of_it=$(wal "$1")
    if [ -n "$of_it" ] && [ "$of_it" != "$(wal "$data")" ]; then clear_wal "$of_it"; fi
}
move_wal() {    # DATA TO: it gets another name, and the link follows
    from=$(wal "$1")
    if [ -z "$from" ] || [ -z "$2" ] || [ "$from" = "$2" ] || mountpoint -q "$from"; then return; fi
    if [ -e "$from" ]; then rm -rf "$2" && mv "$from" "$2"; fi
    lead "$1/pg_wal" "$2"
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
delete_own() { rm -rf "$3/PG_${version}_"* "$3/$name.rewinding"; }
delete_copying() {
    rm -rf "$3/$name.copying"
    if [ "$2" = "$3" ] && [ ! -e "$data" ]; then rm -rf "$3/PG_${version}_"*; fi
}
delete_old() { rm -rf "$3/$name.old"; }

finish() {
    if [ -e "$data" ] || [ ! -e "$old" ]; then return; fi
    each "$old" put_aside
    move_wal "$old" "$(wal_home).old"
}
delete() {      # what is half deleted says so, and is no data without its control file
    [ ! -e "$data" ] || touch "$data/deleted"
    rm -f "$data/global/pg_control"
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
    if [ -e "$data/deleted" ] || { [ -e "$data" ] && [ -e "$old" ]; }; then delete; fi
    if [ -e "$data" ]; then mv "$data" "$old"; fi
    finish
}

case $verb in
    prepare)
        for one in "${data%/*/*}" "${data%/*}"; do folder "$one" 755; done
        drop_copies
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
    take-place)
        aside
        sync -f "$copying"
        rm -f "$data.rewinding"
        each "$copying" put_in_place
        move_wal "$copying" "$(wal_home)"
        mv "$copying" "$data"
        rm -f "$data.wal"
        ;;
    keep-copy)
        drop_copies
        cp -a --reflink=auto "$data" "$half"
        each "$half" keep
        if [ -n "$(wal "$data")" ]; then
            kept=$(wal_home).old
            rm -rf "$kept"
            cp -a --reflink=auto "$(wal "$data")" "$kept"
            lead "$half/pg_wal" "$kept"
        fi
        mv "$half" "$old"
        ;;
    put-aside) aside ;;
    part)
        for one in "$@"; do folder "$one"; done
        each "$data" part_from_others
        ;;
    join) each "$data" join_others ;;
    delete) delete ;;
    drop-copies) drop_copies ;;
    drop-old)
        rm -rf "$half"
        [ ! -e "$old" ] || mv "$old" "$half"
        each "$half" delete_old
        each "$data" delete_old
        drop_wal "$half"
        rm -rf "$half"
        ;;
    *) exit 2 ;;
esac
"""


KEPT = ".kept-"
"""With the number of a change: what a copy is called that had to go. No restore takes it for its own."""


async def set_aside(machine: Runner, paths: InstancePaths, change: int, verb: Verb = "put-aside") -> None:
    """Rename the data of a stopped server as ``handle`` does, to ``KEPT``; ``drop-old`` deletes that."""
    await machine.run(command(paths, verb), stdin=SCRIPT.replace(".old", f"{KEPT}{change}").encode(), timeout=MOVE_S)


def command(paths: InstancePaths, verb: Verb, locations: Iterable[str] = (), *, owner: str = "postgres") -> list[str]:
    """Return the command for root that does this to an instance's data, once it reads ``SCRIPT``; see ``handle``."""
    return ["sh", "-s", verb, paths.data, str(paths.version), owner, *locations]


async def handle(machine: Runner, paths: InstancePaths, verb: Verb, locations: Iterable[str] = ()) -> str:
    """Do one of these to the data of a stopped server, with its tablespaces.

    - ``prepare``: make every folder that a copy from a primary needs, whose tablespaces have these ``locations``;
      returned is the one for its WAL, where that has a disk or a folder of its own.
    - ``take-place``: have that copy, ``DATA.copying``, take the data's place, which is kept as ``DATA.old``.
    - ``keep-copy``: copy the data to ``DATA.old``. ``put-aside``: rename it to that. ``drop-old``: delete that.
    - ``drop-copies``: delete copies that never became whole. ``delete``: delete the data itself.
    - ``part`` its tablespaces from all else in their locations, and ``join`` them again: pg_rewind takes everything
      in a location for the tablespace's, and deletes what the primary doesn't have. Those that only the primary has
      (``locations``) get a folder.

    Raises:
        CommandFailed, DeadlineExceeded: it failed; it can be repeated.
    """
    done = await machine.run(command(paths, verb, locations), stdin=SCRIPT.encode(), timeout=MOVE_S)
    return done.stdout.strip()
