#!/bin/sh
# Defines restart_etcd, which restarts this machine's member of etcd unnoticed by Patroni.
# While etcd shuts down in order it answers with errors that Patroni does not retry, so a primary may be demoted. After a
# closed connection Patroni asks the next member. The member is therefore killed, once it is not the leader.

hand_over_lead() {
    if [ "$(etcdctl endpoint status | awk -F ', ' '{ print $5 }')" = true ]; then
        own=$(etcdctl endpoint status | awk -F ', ' '{ print $2 }')
        other=$(etcdctl member list | awk -F ', ' -v own="$own" '$1 != own { print $1; exit }')
        etcdctl move-leader "$other" || echo "the other members elect a leader" >&2
    fi
}

restart_etcd() {
    pid=$(systemctl show --property=MainPID --value etcd)
    if [ "$pid" != 0 ]; then
        kill -KILL "$pid"
        for _ in $(seq 300); do
            [ "$(systemctl show --property=MainPID --value etcd)" = "$pid" ] || break
            sleep 0.1
        done
    fi
    systemctl reset-failed etcd
    systemctl start etcd
}
