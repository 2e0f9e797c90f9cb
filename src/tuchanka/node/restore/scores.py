"""Whom Pacemaker shall promote, written into the configuration of a node on which the cluster doesn't run."""

import shlex
from collections.abc import Iterable, Mapping

from tuchanka.base.runner import Runner
from tuchanka.node.crm import CIB, make_score_command

# The agent gives the best standby of a running primary this much.
BEST_SCORE = 1000


async def keep_scores(machine: Runner, copies: Mapping[str, Iterable[str]], best: Mapping[str, str]) -> None:
    """Give the best copy of each instance a score, and the others none; all nodes get the same.

    ``copies`` maps an instance to its nodes. Scores stay until they are deleted, and that of a node that
    was primary before a failover may be the highest.
    """
    lines = [f"export CIB_file={CIB}", "cd /"]
    for instance, nodes in copies.items():
        for node in sorted(nodes):
            change = make_score_command(instance, node, BEST_SCORE if best[instance] == node else None)
            # Before the cluster's first start the configuration knows no nodes, and there are no scores.
            lines.append(f"! grep -q 'uname=\"{node}\"' {CIB} || {shlex.join(change)} || exit")
    await machine.run(["sh"], stdin="\n".join(lines).encode())
