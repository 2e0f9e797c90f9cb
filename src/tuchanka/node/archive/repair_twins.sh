#!/bin/sh
# pgBackRest stores each catalogue and manifest twice. This replaces a missing or damaged file with its twin, and prints
# its name. The files have keys, so their text stays on the node. Arguments: the stanza, and the files.
set -e
stanza=$1
shift
scratch=$(mktemp)
trap 'rm -f "$scratch"' EXIT
ask() { pgbackrest --stanza="$stanza" --log-level-console=off --log-level-stderr=error "$@"; }

# One changed bit turns a whole cipher block into noise. pgBackRest's statuses: 1 is missing, 95 undecipherable.
is_whole() {
    ask --ignore-missing repo-get "$1" > "$scratch" || case $? in 1 | 95) return 1 ;; *) exit 1 ;; esac
    grep -aq '^backrest-checksum=' "$scratch" && ! LC_ALL=C.UTF-8 grep -aqvx '[^[:cntrl:]]*' "$scratch"
}
replace() { ask --raw repo-get "$2" > "$scratch"; ask --raw repo-put "$1" < "$scratch"; echo "$1"; }

for file; do
    if is_whole "$file"; then
        is_whole "$file.copy" || replace "$file.copy" "$file"
    elif is_whole "$file.copy"; then
        replace "$file" "$file.copy"
    fi
done
