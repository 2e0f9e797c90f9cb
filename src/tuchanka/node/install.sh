# shellcheck shell=sh disable=SC2154
# Functions that install the package, for sh -e. Variables: home, version (the package's hash), and
# choose_python (the beginning of a launcher).
directory=$home/versions/$version

# Compiles and flushes the files that were put into $directory.new. If this version exists, its files are repaired.
prepare_package() (
    umask 022
    cp -rlfT "$directory.new" "$directory"
    rm -r "$directory.new"
    python3 -ISc "${choose_python}import compileall, sys; sys.exit(not compileall.main())" -q "$directory"
    find "$directory" -print0 | xargs -0 -n 32 -P 8 sync "$home/versions"
)

switch_package() {
    ln -sfT "versions/$version" "$home/node.new"
    mv -T "$home/node.new" "$home/node"
    sync "$home"
}

# What a process still uses stays until the next update.
remove_unused_packages() {
    for old in "$home"/versions/*; do
        [ "$(realpath "$old")" = "$(realpath "$home/node")" ] || flock --nonblock -E 0 "$old" rm -r "$old"
    done
}
