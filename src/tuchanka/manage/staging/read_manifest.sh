# shellcheck shell=bash
# Prints "bytes OID BYTES" and "name OID NAME" for each database of a backup. Arguments: the stanza, and the label.
set -eo pipefail
pgbackrest --stanza="$1" repo-get "backup/$1/$2/backup.manifest" | awk '
    /^\[[a-z:]+\]$/ { section = $0 }
    section == "[db]" && match($0, /=[{]"db-id":[0-9]+/) {
        print "name", substr($0, RSTART + 10, RLENGTH - 10), substr($0, 1, RSTART - 1)
    }
    section == "[target:file]" && /^(pg_data\/base|pg_tblspc\/[0-9]+\/[^\/]+)\/[0-9]+\// && match($0, /"size":[0-9]+/) {
        split($0, path, "/")
        bytes[path[1] == "pg_data" ? path[3] : path[4]] += substr($0, RSTART + 7, RLENGTH - 7)
    }
    END { for (oid in bytes) printf "bytes %s %.0f\n", oid, bytes[oid] }'
