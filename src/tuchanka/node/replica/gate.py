"""Keeps a cluster from starting by itself beside a replica that may have taken its place."""

import json
from pathlib import Path

from tuchanka.base.errors import DeploymentError, NeedsAdministrator
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.node.common.text import read_text
from tuchanka.node.postgres.streaming import STREAMS
from tuchanka.node.replica import files
from tuchanka.node.replica.remote import query_server
from tuchanka.node.replica.rules import Answer
from tuchanka.node.restore.node_state import KeptInstance, ask

QUESTION = f"""select json_build_array(coalesce(current_setting('{files.PARAMETER}', true), ''),
 pg_is_in_recovery(), {STREAMS}, coalesce(pg_last_wal_replay_lsn() - '0/0', 0))"""


async def ask_replica(machine: Runner, kept: KeptInstance, replica: files.WatchedReplica) -> Answer | None:
    """Ask the server at a replica's address."""
    text = await query_server(machine, kept, replica.address, QUESTION)
    return Answer(*json.loads(text)) if text else None


async def check_start(machine: Runner) -> None:
    """Raise unless another node already serves, or every promotable replica says that it is still a replica."""
    if Path(files.SUPERSEDED).exists():
        what = f"the detached replica {read_text(files.SUPERSEDED).strip()} has taken this cluster's place"
        raise NeedsAdministrator(what, hint="see docs/emergencies.md#both-nodes-are-lost for the return")
    if not (text := read_text(files.WATCH_SETTINGS)):
        return
    settings = files.parse_watch_settings(text)
    promotable = [replica for replica in settings.replicas if replica.is_promotable]
    for kept in settings.instances if promotable else ():
        if "off" in await together(*(ask(machine, kept, peer, "SHOW in_hot_standby") for peer in kept.others)):
            return
        for replica in promotable:
            answer = await ask_replica(machine, kept, replica)
            if not (answer and answer.is_replica(replica.name)):
                what = f"the replica {replica.name} may have been promoted, because it does not answer as a replica"
                raise DeploymentError(what, hint="if it has not, run 'tuchanka up'", code="not-yet")
