# shellcheck shell=sh
# The state and the lock on one server. $0 is the action. $1 is the deployment's ID on a witness, and empty on a node.
# These files must keep their names, so that the locks of all versions of tuchanka exclude each other.
# Variables: home, state, witnessed, ended (paths); untouched, conflict (exit statuses).
# shellcheck disable=SC2154 # the caller sets the variables
holder=$ended/holder${1:+.$1}
if [ -n "$1" ]; then file=$witnessed/$1; else file=$state; fi
version() {
    [ -e "$file" ] || return 0
    if [ "$file" = "$state" ]; then tar --extract --to-stdout --file="$file" version || true; else cat "$file"; fi
}
serialize() { exec 9>> "$ended/lock"; flock 9; touch "$holder"; }

case $0 in
state)
    # Prints the version of the state.
    test -d "$home" || exit "$untouched"
    version
    ;;
read-state)
    # Prints a list of the state's files, an empty line, and their contents. Run with sh -e.
    # Further argument: a regular expression for the names of the files that stay on the node.
    exec 9< "$file" # another command may replace the file meanwhile
    withheld=$(tar --list --file=/dev/fd/9 | grep -xE "$2") || true
    read_state() { echo "$withheld" | tar --file=/dev/fd/9 --anchored --no-wildcards --exclude-from=- "$@"; }
    LC_ALL=C read_state --list --verbose --quoting-style=literal
    echo
    read_state --extract --to-stdout
    ;;
lock)
    # Takes the lock, or prints its holder if that is another process. Run with sh -e.
    # Further arguments: the mark of the login, and the description of its user.
    serialize
    # shellcheck disable=SC2062 # the pattern comes from standard input
    if read -r mark who < "$holder" && [ "${mark%.*}" != "${2%.*}" ] &&
        echo "$mark" | grep -qszxF -f - /proc/[0-9]*/cmdline
    then echo "$who"
    else echo "$2 $3" > "$holder"
    fi
    ;;
unlock)
    # Releases the lock if this login holds it. Further argument: the mark of the login.
    serialize
    if read -r mark who < "$holder" && [ "$mark" = "$2" ]; then true > "$holder"; fi
    ;;
keep-state)
    # Replaces the state with standard input, if the lock is held and the version is as expected. Run with sh -e.
    # Further arguments: the mark of the login, the old version, the new version, and the size of the input.
    # A version that does not consist of three words counts as absent.
    serialize
    read -r mark who < "$holder" && [ "$mark" = "$2" ] || exit "$conflict"
    found=$(version | grep -xE '[0-9]+ \w+ \w+') || true
    [ "$found" = "$3" ] || [ "$found" = "$4" ] || [ -z "$found" ] || exit "$conflict"
    umask 077
    mkdir -p "${file%/*}"
    cat > "$file.new"
    test "$(stat --format=%s "$file.new")" = "$5"
    sync -d "$file.new"
    mv "$file.new" "$file"
    sync "${file%/*}"
    ;;
*) exit 2 ;;
esac
