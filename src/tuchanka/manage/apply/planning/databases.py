"""The declared databases and roles in a plan. An instance that has never declared any is not asked."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import reduce

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError, Problem
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.declarations import read_declarations
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.manage.apply.planning.membership import map_instances
from tuchanka.manage.apply.planning.model import Difference, Plan, Unseen
from tuchanka.manage.databases.comparison import find_changes
from tuchanka.manage.databases.establishing import observe_instance
from tuchanka.manage.databases.model import Origin, Situation
from tuchanka.manage.databases.privileges import list_some
from tuchanka.manage.databases.recovery import WITHHELD, explain_withholding
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology

EVERYTHING = "the declared databases and roles"


def list_begun_versions(name: str, earlier: Sequence[Topology]) -> list[Instance]:
    """Return the instance as the unfinished changes have it, which follow the applied topology in ``earlier``."""
    return [instances[name] for instances in map(map_instances, earlier[1:]) if name in instances]


async def compare_databases(desired: Deployment, earlier: Sequence[Topology], plan: Plan) -> Plan:
    """Return a plan that has only the differences, warnings and gaps of all instances' databases and roles.

    ``earlier`` has the applied topology, and then those of unfinished changes. ``plan`` knows the primaries.
    """
    topology, applied = desired.topology, map_instances(earlier[0])

    async def compare(instance: Instance) -> Plan:
        name, cluster = instance.name, topology.cluster_with_instance(instance.name).name
        begun = list_begun_versions(name, earlier)
        is_declared = (
            any(version.roles for version in (instance, *begun)) or read_declarations(desired.path, name).roles
        )
        if not is_declared or cluster in plan.idle:
            return Plan()
        is_new = cluster in plan.new or name not in applied
        node = plan.primaries.get(name) or (instance.data_from if is_new else None)
        if not (node or is_new):
            return Plan(unseen=(Unseen(cluster, f"the databases and roles of {name}: it has no primary"),))
        try:
            primary = desired.machine(node) if node else None
            situation = await observe_instance(primary, topology, instance, desired.path, begun)
            is_archived = not is_new and earlier[0].archive and applied[name].archive  # or else only the step can ask
            if primary and is_archived and (withheld := await plan_withholding(primary, topology, situation)):
                return withheld
        except (MachineError, DeadlineExceeded) as error:
            return Plan(unseen=(Unseen(cluster, f"the databases and roles of {name}: {error}"),))
        return Plan(differences=tuple(list_differences(situation)), warnings=tuple(warn_of_other_owners(situation)))

    return reduce(add_databases, await together(*map(compare, map_instances(topology).values())), Plan())


async def plan_withholding(primary: Runner, topology: Topology, situation: Situation) -> Plan | None:
    """Return a plan that says why the instance gets no database or role yet; ``None`` if it may get them.

    An unreadable archive is a difference: a gap in the plan would forbid the ``apply`` that repairs the archive.
    """
    name = situation.instance.name
    try:
        reason = await explain_withholding(primary, topology, situation)
    except DeploymentError as error:
        lines = (f"{WITHHELD}, because {error.what}; {error.hint}",)
        return Plan(differences=(Difference(name, "database", EVERYTHING, "required", "nothing", lines),))
    what, _, hint = reason.rpartition("; ")
    return Plan(warnings=(Problem(name, what, hint, "warning"),)) if reason else None


def add_databases(plan: Plan, databases: Plan) -> Plan:
    """Return the plan with the differences, warnings and gaps that ``compare_databases`` has found. Pure."""
    return replace(
        plan,
        differences=(*plan.differences, *databases.differences),
        warnings=(*plan.warnings, *databases.warnings),
        unseen=(*plan.unseen, *databases.unseen),
    )


def list_differences(situation: Situation) -> Iterator[Difference]:
    """Yield a difference for each role and database, and each origin of its changes. Pure."""
    lines: dict[tuple[str, Origin], list[str]] = {}
    for change in find_changes(situation):
        lines.setdefault((change.subject, change.origin), []).append(change.words)
    has_work = any(origin in {"topology", "removed"} for _, origin in lines)
    if not has_work and situation.derive_record() != situation.established:
        lines[EVERYTHING, "topology"] = ["record them; the server needs no change for that"]
    for (subject, origin), words in lines.items():
        yield Difference(situation.instance.name, "database", subject, origin, "nothing", tuple(words))


def warn_of_other_owners(situation: Situation) -> Iterator[Problem]:
    """Yield a warning for each declared database with tables that its declared owner does not own. Pure."""
    for database in situation.instance.databases:
        existing = situation.catalog.databases.get(database.name)
        if existing and existing.contents and (tables := existing.contents.foreign_tables):
            what = f"readers and writers of {database.name} get no privileges on other owners' {list_some(tables)}"
            hint = f"give these tables to {database.owner} with ALTER TABLE, and then run 'apply --take-over'"
            yield Problem(situation.instance.name, what, hint, "warning")
