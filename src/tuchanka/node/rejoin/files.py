"""The units and files of the automatic rejoin, and the shell commands by which other programs change them."""

UNIT, TIMER = "tuchanka-rejoin.service", "tuchanka-rejoin.timer"
ON_BOOT = "tuchanka-on-boot.service"
SHOWN, HEAD_START, STANDALONE = (f"tuchanka-{name}-*.service" for name in ("shown", "standby", "standalone"))
"""The units of servers that run outside Pacemaker; the asterisk stands for an instance."""
UNITS = {"corosync": "corosync.service", "pacemaker": "pacemaker.service"}
UNITS |= {"shown": SHOWN, "standby": HEAD_START, "standalone": STANDALONE}
KEPT, RUNTIME = "/var/lib/tuchanka/rejoin", "/run/tuchanka-rejoin"
WANTED = f"{KEPT}/wanted"
"""Exists from Pacemaker's start until an administrator stops Pacemaker. Its time is when the node last worked."""
RECORD = f"{KEPT}/record"
STORAGE_FAILED = f"{KEPT}/storage-failed"
"""Written by the resource agent."""
DAMAGE = f"{KEPT}/damage"
"""The message in which a server has reported damage; the journal may not survive a reset."""
REPORT, LOCK, PAUSED = f"{RUNTIME}/report", f"{RUNTIME}/lock", f"{RUNTIME}/paused"
OWN_STOP, HEALTHY_SINCE, PREPARED = f"{RUNTIME}/own-stop", f"{RUNTIME}/healthy-since", f"{RUNTIME}/prepared"
SEAL, SEALED = "/usr/lib/ocf/resource.d/tuchanka/seal", "/run/tuchanka/sealed-"
"""``pair/seal.pl``, and the mark of a sealed server without its instance."""
LOCK_HOLDER = "/run/tuchanka-ssh/holder"

ALLOW = f"mkdir -p {KEPT} && touch {WANTED} && sync {KEPT} {KEPT}/.."
FORBID = f"test ! -e {WANTED} || {{ rm {WANTED} && sync {KEPT}; }}"
CLEAR = f"rm -f {RECORD} {STORAGE_FAILED} {DAMAGE} {REPORT} && touch --no-create {WANTED}"
"""Says that an administrator has looked after the node."""
DROP_SEALS = f'for mark in {SEALED}*; do test ! -e "$mark" || {SEAL} drop "$mark" || exit; done'
"""Only the rejoin and the agent know of sealed servers. Every other program finds a crashed copy."""
DROP_RESUMED = f"! grep -qs ^SEALED_RESUMED= {SEALED}* || {{ {DROP_SEALS}; }}"
"""A server that has resumed must not outlast the attempt to start Pacemaker."""
PAUSE = f"mkdir -p {RUNTIME} && {{ test ! -e {LOCK_HOLDER} || cat {LOCK_HOLDER}; }} > {PAUSED} && {DROP_SEALS}"
RESUME = f"rm -f {PAUSED}"
STREAM_FIRST = "/run/postgresql/{}.stream-first"
"""Makes an instance's ``restore_command`` give the stream the first chance."""
