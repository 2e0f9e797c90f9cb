# shellcheck shell=sh
# Moves staged files into place, and keeps a copy of each file that they replace. A path without a staged file is
# removed. An existing file keeps its owner and mode, and a link keeps leading to it.
# Variables: staged and kept (directories), paths (separated by spaces). Run with sh -e.
# shellcheck disable=SC2154 # the caller sets the variables
for path in $paths; do
    if [ -e "$path" ]; then
        install -d -m 700 "$kept"
        mkdir -p "$kept${path%/*}"
        cp --dereference --preserve "$path" "$kept$path"
    fi
    if [ ! -e "$staged$path" ]; then
        rm -f "$path"
        continue
    fi
    mkdir -p "${path%/*}"
    target=$(readlink -f "$path")
    cp --preserve "$staged$path" "$target.new"
    if [ -e "$target" ]; then
        chown --reference="$target" "$target.new"
        chmod --reference="$target" "$target.new"
    fi
    sync -d "$target.new"
    mv "$target.new" "$target"
    sync "${target%/*}"
done
rm -rf "$staged"
