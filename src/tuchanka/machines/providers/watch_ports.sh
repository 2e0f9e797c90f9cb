# shellcheck shell=sh
# Shapes each port of a lab's bridge again when a boot has replaced the port. $1 is the directory with a script for
# each port, which is also the lock of the ports' settings. Only one such watcher runs in a lab.
cd "$1" || exit
exec 9> .watcher
flock --nonblock 9 || exit 0
while :; do
    # The first line covers a port that has appeared before the monitor has subscribed.
    { { sleep 1; echo; } & ip -oneline monitor link; } | while read -r _; do
        for port in vb-*; do
            [ -e "$port" ] || continue
            {
                flock 8
                case $(tc qdisc show dev "$port" root 2> /dev/null) in
                    "" | "qdisc htb "*) ;;
                    *) sh -e "./$port" 8<&- 9>&- < /dev/null ;;
                esac
            } 8< .
        done
    done
    sleep 1
done
