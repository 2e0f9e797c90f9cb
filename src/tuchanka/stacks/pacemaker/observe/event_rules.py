"""The lines of Pacemaker, Corosync and sbd that are events. Pure."""

from tuchanka.node.events.rules import MARKED, EventRule

CONTROLLER = "pacemaker-controld"
FAILURE = r"(?!OK|ok|0\b|8\b|[Pp]romoted|master|Cancelled)(?P<result>.*)"

EVENT_RULES = (
    EventRule("", r"pgsqlms\(INSTANCE(?::\d+)?\)", MARKED, "{instance}: {text}"),
    EventRule(
        "token-lost",
        "corosync",
        r"A processor failed, forming new configuration: token timed out \((?P<ago_ms>\d+)ms",
        "Corosync gets no answer from another node",
    ),
    EventRule(
        "node-lost",
        "pacemaker-schedulerd",
        r"Cluster node (?P<machine>\S+) (?:will be fenced|is unclean): peer is no longer part of the cluster",
        "the cluster has lost contact with {machine}: that machine is off, hung or cut off from the network",
    ),
    EventRule(
        "daemon-failed",
        "pacemaker-schedulerd",
        r"Cluster node (?P<machine>\S+) will be fenced: peer process is no longer available",
        "Pacemaker has failed on {machine}",
    ),
    EventRule(
        "resource-failed",
        "pacemaker-schedulerd",
        r"Cluster node (?P<machine>\S+) will be fenced: (?P<why>.* failed there)",
        "{machine} has to be fenced, because {why}",
    ),
    EventRule(
        "fenced",
        CONTROLLER,
        r"Peer (?P<machine>\S+) was terminated \((?:reboot|off)\) .*: OK",
        "{machine} is fenced",
    ),
    EventRule(
        "quorum-lost",
        CONTROLLER,
        r"warning: Quorum lost",
        "{node} has lost its quorum: the network is cut, or the other machines are down",
    ),
    EventRule(
        "out-of-processes",
        CONTROLLER,
        r"Result of \w+ operation for \S+ on \S+: .*\(Resource temporarily unavailable\)",
        "{node} cannot start any more processes",
    ),
    EventRule(
        "vip-lost",
        CONTROLLER,
        r"Result of monitor operation for (?P<vip>\S+)-vip on \S+: [Nn]ot running",
        "the VIP {vip} is missing from the network interface of {node}, and Pacemaker adds it again",
    ),
    EventRule(
        "resource-failed",
        CONTROLLER,
        rf"Result of (?P<action>monitor|start|stop|promote|demote) operation for (?P<what>INSTANCE|\S+-vip) "
        rf"on \S+: {FAILURE}",
        "Pacemaker's {action} of {what} has failed: {result}",
    ),
    EventRule(
        "daemon-failed",
        "pacemakerd",
        r"(?P<daemon>pacemaker-\w+)\[\d+\] terminated with signal (?P<signal>.*)",
        "{daemon} was terminated by signal {signal}",
    ),
    EventRule(
        "daemon-failed",
        "systemd",
        r"^corosync\.service: Main process exited, code=(?:killed|dumped), status=(?P<signal>.*)",
        "Corosync was terminated by signal {signal}",
    ),
    EventRule("daemon-failed", "sbd", r"do_exit: Rebooting system", "sbd resets {node}, whose cluster has stalled"),
    EventRule("cluster-stopped", "pacemakerd", r"notice: Shutting down Pacemaker$", "Pacemaker was told to stop"),
    EventRule("cluster-started", "pacemakerd", r"notice: Starting Pacemaker \d", "Pacemaker starts"),
)
