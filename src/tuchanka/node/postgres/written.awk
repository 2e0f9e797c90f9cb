# Counts the commits in the output of pg_waldump, and the rows that they changed. Variables: stopped (0 or 1), since.
# Rows count when their transaction commits. Relations below OID 16384 are catalogs, and do not count.
{
    at = index($0, "desc: "); if (!at) next
    said = substr($0, at + 6); split(said, word, " "); did = word[1]; sub(/[+].*/, "", did)
    match($0, /tx: *[0-9]+/); tx = substr($0, RSTART + 3, RLENGTH - 3) + 0
}
did == "CHECKPOINT_SHUTDOWN" { stopped = 1 }
/rmgr: Heap/ && did ~ /^(INSERT|MULTI_INSERT|UPDATE|HOT_UPDATE|DELETE)$/ && match($0, /rel [0-9]+.[0-9]+.[0-9]+/) {
    split(substr($0, RSTART + 4, RLENGTH - 4), rel, "/")
    number = 1
    if (did == "MULTI_INSERT" && match(said, /[0-9]+/)) number = substr(said, RSTART, RLENGTH)
    if (rel[3] + 0 >= 16384) rows[tx] += number
}
did ~ /^COMMIT/ && match(said, /[0-9]+-[0-9]+-[0-9]+ [0-9:.]+/) {
    time = substr(said, RSTART, RLENGTH)
    changed += rows[tx]; delete rows[tx]
    if (match(said, /subxacts:[ 0-9]+/)) {
        number = split(substr(said, RSTART + 9, RLENGTH - 9), sub_tx, " ")
        for (i = 1; i <= number; i++) changed += rows[sub_tx[i] + 0]
    }
    commits++; if (stopped) { again++; if (!restarted) restarted = time }
    if (!first) first = time
    if (time > since && !after) after = time
    last = time
}
END { printf "%d|%d|%d|%s|%s|%s\n", commits, changed, again, restarted, after, last }
