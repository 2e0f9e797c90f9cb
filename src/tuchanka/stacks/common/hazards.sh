#!/bin/sh
# Prints what hazards.py reads: a keyword and its text on each line. Runs as the instance's owner.
# Arguments: the data directory, the port, the prefix of the archive's reports, and psql's command. Input: the queries.
data=$1 port=$2 archive=$3
shift 3
export LC_ALL=C
echo "now $(date +%s)"
if [ -e "$data/standby.signal" ]; then reports=restore; else reports="verify faulty backup"; fi
print_reports() {   # the prefix of a repository's files, and that of its keywords
    for report in $reports; do
        [ ! -e "$1-$report" ] || sed "s/^/$2$report /" "$1-$report"
    done
    if [ -e "$1-failed" ] && [ ! -e "$data/standby.signal" ]; then
        find "$1-failed" -mmin +5 -exec sed "s/^/${2}failed /" {} +
    fi
}
print_reports "$archive" ''
[ ! -e /etc/pgbackrest/second/pgbackrest.conf ] || print_reports "${archive%/*}/second.${archive##*/}" second.
replicas=${archive%archive}replicas
if [ -e /etc/tuchanka/replica-watch.json ] && [ ! -e "$data/standby.signal" ] && [ -e "$replicas" ]; then
    find "$replicas" -mmin +2 -printf 'unwatched\n' -o -exec sed 's/^/replica /' {} +
fi

read_served() { timeout 2 openssl s_client -starttls postgres -showcerts -connect "127.0.0.1:$port" < /dev/null; }
read_push_failure() { sed -n 's/.*ERROR/ERROR/; /ERROR/,$ p' "${archive%archive}push-failed.said" | tr -s ' \n' ' '; }
print_dates() {
    openssl crl2pkcs7 -nocrl -certfile /dev/stdin | openssl pkcs7 -print_certs -text -noout |
        sed -En 's/^ *Not (Before|After) *: //p' | tr '\n' ,
}
# Prints a 1 for each of ten samples in which data waits for the link to a slow standby, and otherwise a 0. That data is
# unacknowledged, or unsent although the standby's window is open.
sample_link() {
    sender=$(printf '%s' "$1" | sed -n 's/.*"client_port": \([0-9][0-9]*\).*/\1/p')
    [ -z "$sender" ] || for _ in 1 2 3 4 5 6 7 8 9 10; do
        ss -HtinO state established "( sport = :$port and dport = :$sender )" |
            sed -E 's/.* unacked:.*|^[0-9]+ +[1-9].* snd_wnd:[0-9]{5}.*/1/; t; s/.*/0/'
        sleep 0.03
    done | tr -d '\n'
}
"$@" | while read -r keyword text; do
    case $keyword in
        server) printf 'link %s\nserver %s\n' "$(sample_link "$text")" "$text" ;;
        unarchived) printf 'unarchived %s %.500s\n' "$text" "$(read_push_failure)" ;;
        served) echo "served $(read_served | print_dates)|$text" ;;
        *)
            [ "$text" != "${text#/}" ] || text=$data/$text
            [ ! -f "$text" ] || echo "$keyword $(print_dates < "$text")|$text"
            ;;
    esac
done
