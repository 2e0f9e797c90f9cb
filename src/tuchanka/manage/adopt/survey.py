"""Asks servers about their cluster. Every command that it runs there only reads."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, InputError, NoRoot, Problem, TuchankaError
from tuchanka.base.sections import TIMED_OUT, read_sections, side_by_side
from tuchanka.base.waiting import apart, together
from tuchanka.machines.base import Node
from tuchanka.machines.servers import server
from tuchanka.manage.adopt.document import Adoption, adoption_of, with_choices_of
from tuchanka.manage.adopt.files import survey_files
from tuchanka.manage.adopt.verdicts import find_doubts
from tuchanka.stacks.common.survey import ASK_S, SECTIONS, Host, note_unseen, report_risk
from tuchanka.stacks.reader import readers
from tuchanka.topology.types import Cluster, Topology
from tuchanka.topology.values import expand_home


class NoCluster(DeploymentError):
    """The servers have answered, and none is a node of a cluster."""

    code = "no-cluster"


async def _ask(node: Node, host: Host, sections: Mapping[str, str]) -> Host:
    """Run each section's shell command on the node, and return ``host`` with their outputs added."""
    done = await node.run(["sh"], stdin=side_by_side(sections).encode(), timeout=2 * ASK_S)
    if not (shown := read_sections(done.stdout)):
        raise DeploymentError(
            f"returned no output: {done.stderr}", where=node.name, hint="check the free disk space in /tmp"
        )
    return replace(host, shown={**dict.fromkeys(sections, ""), **host.shown, **shown})


async def survey(names: Sequence[str], config: str | None) -> Adoption:
    """Read the cluster on these SSH hosts, using the ssh_config ``config``; unreachable hosts become risks.

    Raises:
        TuchankaError: none answers, or they haven't exactly one cluster.
    """
    stacks = readers().values()
    first = SECTIONS | {name: text for reader in stacks for name, text in reader.first_sections().items()}
    nodes = {name: server(name, name, config) for name in names}
    troubles: list[TuchankaError] = []

    async def greet(name: str) -> Host:
        try:
            await nodes[name].log_in()
        except NoRoot as refusal:
            troubles.append(refusal)
            nodes[name] = server(name, name, config, root=False)
        host = await _ask(nodes[name], Host(name, {}), first)
        if late := [section for section in first if TIMED_OUT in host[section].splitlines()]:
            what = f"the configuration of {late[0]} could not be read in time"
            raise DeadlineExceeded(what, where=name, hint="check the server's load, and try again")
        return host

    answers, failed = await apart(*map(greet, nodes))
    troubles = sorted((*troubles, *failed), key=str)
    clusters = {(name, reader) for host in answers for reader in stacks if (name := reader.cluster_name(host))}
    if not clusters:
        hint = f"a cluster node must have {', or '.join(reader.NEEDS for reader in stacks)}"
        raise next(iter(troubles), NoCluster("no cluster was found", where=", ".join(nodes), hint=hint))
    if len(clusters) > 1:
        what = f"these are nodes of several clusters: {', '.join(sorted(name for name, _ in clusters))}"
        raise InputError(what, hint="adopt each cluster separately")
    ((name, reader),) = clusters
    hosts = [host for host in answers if reader.cluster_name(host)]
    while more := {key: text for key, text in reader.more_sections(hosts).items() if key not in hosts[0].shown}:
        hosts, failed = await apart(*(_ask(nodes[host.ssh], host, more) for host in hosts))
        troubles += failed
        if not hosts:
            raise failed[0]
    account = reader.account_of(sorted(hosts, key=lambda host: host.ssh))
    witness = account.top.get("witness", {}).get("address", "")
    outside = (host.ssh for host in answers if not (reader.cluster_name(host) or host.has(witness)))
    account.notes += (note_unseen(f"{ssh} as a member of {name}; it doesn't have {reader.NEEDS}") for ssh in outside)
    account.risks += (report_risk(f"{error.where}: {error.what}", error.hint or "try again") for error in troubles)
    return adoption_of(name, account, config, reached=not troubles)


async def _survey_again(topology: Topology, cluster: Cluster) -> Adoption:
    """Read an adopted cluster anew: from the copied files that it was adopted from, if any, or else over SSH."""
    if cluster.found and cluster.found.files:
        return await survey_files([Path(topology.source).parent / expand_home(name) for name in cluster.found.files])
    return await survey([topology.ssh.hosts.get(node.name, node.name) for node in cluster.nodes], topology.ssh.config)


async def topology_now(topology: Topology) -> Topology:
    """Survey an adopted topology's servers again, or raise; return what they have, with the file's own choices."""
    adoptions = await together(*(_survey_again(topology, cluster) for cluster in topology.clusters))
    return with_choices_of(topology, [adoption.topology for adoption in adoptions])


async def findings(topology: Topology, *, offline: bool = False) -> list[Problem]:
    """Return the problems that ``adopt`` has recorded, and unless ``offline`` those that a new survey finds."""
    recorded = [*find_doubts(topology)]
    known = {doubt.what for doubt in recorded}

    async def survey_cluster(cluster: Cluster) -> list[Problem]:
        key = f"clusters.{cluster.name}"
        try:
            adoption = await _survey_again(topology, cluster)
        except TuchankaError as error:
            return [Problem(key, str(error), "use --offline to check only the file")]
        new_doubts = (doubt for doubt in find_doubts(adoption.topology) if doubt.what not in known)
        return [replace(problem, where=key) for problem in (*adoption.risks, *new_doubts)]

    surveyed = await together(*map(survey_cluster, () if offline else topology.clusters))
    return [*recorded, *(problem for problems in surveyed for problem in problems)]
