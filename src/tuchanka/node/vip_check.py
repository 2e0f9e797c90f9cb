"""Restarts vip-manager if the VIP is not on the primary's node. vip-check@.timer runs this every five seconds.

vip-manager 3.0 misses a new primary while it is cut off from etcd, if etcd compacts its revisions meanwhile.
"""

import os
import sys
import time

TLS = {"cacert": "VIP_ETCD_CA_FILE", "cert": "VIP_ETCD_CERT_FILE", "key": "VIP_ETCD_KEY_FILE"}


def read_output(*argv: str) -> str | None:
    """Return a command's output, or ``None`` if it fails. Importing subprocess would double this program's cost."""
    reader, writer = os.pipe()
    actions = [(os.POSIX_SPAWN_DUP2, writer, 1), (os.POSIX_SPAWN_OPEN, 2, os.devnull, os.O_WRONLY, 0)]
    pid = os.posix_spawnp(argv[0], argv, os.environ, file_actions=actions)
    os.close(writer)
    with os.fdopen(reader, encoding="utf-8") as output:
        text = output.read().strip()
    return None if os.waitpid(pid, 0)[1] else text


def is_misplaced() -> bool:
    """Say whether etcd answers, and this node has either the VIP or the leader key without the other."""
    options = [f"--{option}={os.environ[name]}" for option, name in TLS.items() if os.environ.get(name)]
    options += [f"--endpoints={os.environ['VIP_DCS_ENDPOINTS']}", "--dial-timeout=1s", "--command-timeout=2s"]
    leader = read_output("etcdctl", *options, "get", "--print-value-only", os.environ["VIP_TRIGGER_KEY"])
    has_vip = bool(read_output("ip", "-4", "-oneline", "address", "show", "to", os.environ["VIP_IP"]))
    return leader is not None and has_vip != (leader == os.environ["VIP_TRIGGER_VALUE"])


def main() -> int:
    """Restart vip-manager if the VIP and Patroni's leader key are on different nodes; return 1 if that restart fails.

    It checks twice, since the VIP may be moving. The argument is vip-manager's unit, whose environment this has.
    """
    for delay_s in (0, 2):
        time.sleep(delay_s)
        if not is_misplaced():
            return 0
    sys.stderr.write(f"{os.environ['VIP_IP']} is not where the primary is: {sys.argv[1]} is started again\n")
    return int(read_output("systemctl", "try-restart", sys.argv[1]) is None)
