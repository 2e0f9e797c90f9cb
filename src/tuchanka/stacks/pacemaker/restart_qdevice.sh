# shellcheck shell=sh
# Restarts corosync-qdevice, unless the nodes need its vote: they would lose their quorum and be reset. The daemon then
# reads its new settings at its next start, which the keeper of a pair causes when the other node is back.
# Variable: verb is restart or try-restart.
# shellcheck disable=SC2154
systemctl daemon-reload
if corosync-quorumtool -s | awk '$1 == "Nodes:" { nodes = $2 } $1 == "Quorum:" { quorum = $2 }
        END { exit !(quorum && nodes >= quorum) }'; then
    systemctl "$verb" corosync-qdevice
fi
