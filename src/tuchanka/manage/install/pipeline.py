"""The order of the stages, and going on from wherever a lab is.

A completed stage is recorded in the state folder (``deployment.folder``): a stage that was interrupted isn't,
so it is done again from the snapshot that ended the one before it.
"""

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping

from tuchanka.base.errors import DeploymentError, InputError, UnknownName
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.folder import STAGES, topology_at
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.deployment.revision import stamp_folder
from tuchanka.machines.base import Machine, OwnClock, RunningSnapshots, come_to_rest, make_ready
from tuchanka.machines.providers.images import all_there
from tuchanka.manage.install import machines, renewal
from tuchanka.manage.install.own_files import must_have_own_files
from tuchanka.topology.types import Cluster


async def make_image(lab: Lab, progress: Progress) -> None:
    """Make the image and the lab's network."""
    with progress.step("image") as note:
        await lab.provider.make_image(note)
    await lab.provider.prepare()


async def must_boot(lab: Lab, machines: Iterable[Machine], progress: Progress) -> None:
    """Build the image if one of the machines is off and it isn't there: another version may have made the lab."""
    if all_there(lab.provider.recipes):
        return
    if any([await machine.power_state() == "off" for machine in machines]):
        await make_image(lab, progress)


async def create(lab: Lab, chosen: tuple[Cluster, ...], progress: Progress) -> None:
    """Bring every machine of the clusters, and the witness, to the stage ``create``."""
    await make_image(lab, progress)
    await _each_machine(lab, lab.machines_of(chosen), progress, "create", machines.create)


async def install(lab: Lab, chosen: tuple[Cluster, ...], progress: Progress) -> None:
    """Bring every machine of the clusters, and the witness, to the stage ``install``.

    Raises:
        InputError: a file that the topology names can't be used; nothing has been made then.
    """
    names = [machine.name for machine in lab.machines_of(chosen)]
    if any("install" not in lab.stages(name) for name in names):
        must_have_own_files(lab.topology)
    await make_machines(lab, names, progress)


async def setup(lab: Lab, chosen: tuple[Cluster, ...], progress: Progress) -> None:
    """Bring the clusters to the stage ``setup``: everything is there, nothing is started."""
    fresh = [machine.name for machine in lab.machines_of(chosen) if "install" not in lab.stages(machine.name)]
    await install(lab, chosen, progress)
    await together(*(_setup(lab, cluster, fresh, progress) for cluster in chosen))


async def make_machines(lab: Lab, names: Iterable[str], progress: Progress) -> None:
    """Bring these machines to the stage ``install``."""
    chosen = [lab.machine(name) for name in names]
    await make_image(lab, progress)
    await _each_machine(lab, chosen, progress, "create", machines.create)
    await _each_machine(lab, chosen, progress, "install", machines.install_for_snapshot)


async def _each_machine(
    lab: Lab,
    chosen: Iterable[Machine],
    progress: Progress,
    stage: str,
    work: Callable[[Lab, Machine, Note], Awaitable[None]],
) -> None:
    """Do a stage on every machine that has not completed it, starting from the snapshot of the stage before."""
    position = STAGES.index(stage)

    async def build(machine: Machine) -> None:
        with progress.step(stage, machine.name) as note:
            await go_back(lab, machine, STAGES[position - 1] if position else None)
            await work(lab, machine, note)
            await _end(lab, machine, stage)

    await together(*(build(machine) for machine in chosen if stage not in lab.stages(machine.name)))


async def _setup(lab: Lab, cluster: Cluster, fresh: Collection[str], progress: Progress) -> None:
    """Do the stage, on nodes as ``install`` has left them; the ``fresh`` ones are so, and may still be on."""
    nodes = lab.nodes(cluster)
    if all("setup" in lab.stages(node.name) for node in nodes):
        return
    with progress.step("setup", cluster.name):
        for node in nodes:
            if node.name not in fresh:
                await go_back(lab, node, "install")
        await renewal.before_setup(lab, cluster)
        await stack_of(cluster).setup(lab, cluster)
        await together(*map(come_to_rest, nodes))
        for node in nodes:
            await _end(lab, node, "setup")


async def _end(lab: Lab, machine: Machine, stage: str) -> None:
    """Keep the machine as the stage has left it, and write down that it has."""
    stamp_folder(lab.path)
    await machine.snapshot(stage)
    lab.keep_stages(machine.name, (*lab.stages(machine.name), stage))


async def go_back(lab: Lab, machine: Machine, name: str | None) -> None:
    """Switch the machine off and roll it back (``None``: to its empty disk)."""
    await machine.power_off()
    snapshots = machine.snapshots()
    if name is None or name in snapshots:
        left = snapshots[: snapshots.index(name) + 1] if name else ()
        lab.keep_stages(machine.name, [stage for stage in lab.stages(machine.name) if stage in left])
    if name not in {None, "create"}:
        renewal.went_back(lab, machine.name)
    await machine.rollback(name)


def made_later(lab: Lab, name: str) -> tuple[Cluster, ...]:
    """Return the clusters that are made and had no machine when the snapshot was taken: they stay as they are.

    None, where no cluster has it on all nodes.
    """
    if name in STAGES:
        return ()
    made = [cluster for cluster in lab.topology.clusters if any(lab.made(node.name) for node in cluster.nodes)]
    having = {one.name: [name in node.snapshots() for node in lab.nodes(one)] for one in made}
    return tuple(one for one in made if not any(having[one.name])) if any(map(all, having.values())) else ()


def rollback_targets(lab: Lab, name: str) -> dict[str, str]:
    """Return machine → the snapshot that it goes back to; machines that aren't made are left out.

    A machine that ends before a stage (the witness has no ``setup``) goes back to the last stage it has. Clusters
    that were made after the snapshot stay, and with them the witness, which keeps nothing of a cluster's.

    Raises:
        UnknownName: no machine, or not every machine of then, has it.
        DeploymentError: a cluster that was made later couldn't do without what goes back.
    """
    later = made_later(lab, name)
    if later:
        _must_do_without(lab, name, later)
    staying = {node.name for cluster in later for node in cluster.nodes}
    if later and lab.topology.witness:
        staying.add(lab.topology.witness.name)
    made = [machine for machine in _list_made(lab) if machine.name not in staying]
    found = {machine.name: target(machine, name) for machine in made}
    targets = {machine: snapshot for machine, snapshot in found.items() if snapshot is not None}
    if len(targets) < len(made) or name not in targets.values():
        anywhere = {one for machine in made for one in machine.snapshots()}
        everywhere = set.intersection(*(set(machine.snapshots()) for machine in made)) if made else set()
        raise UnknownName(
            "snapshot", name, [one for one in STAGES if one in anywhere] + sorted(everywhere - {*STAGES})
        )
    return targets


def _must_do_without(lab: Lab, name: str, later: Iterable[Cluster]) -> None:
    """Refuse to go back where that takes something from the clusters that stay."""
    names = ", ".join(cluster.name for cluster in later)
    shared = [machine.name for machine in lab.topology.services if lab.made(machine.name)]
    before = topology_at(lab.folder, name)
    changed = before is not None and any(before.cluster(one.name) != one for one in later)
    if shared or changed:
        why = f"{', '.join(shared)} would lose its data for that cluster" if shared else "it has been upgraded since"
        what = f"{names} was created after the snapshot {name!r}, and {why}"
        hint = "use a separate lab ('--lab') for one of the clusters, or revert to a later snapshot"
        raise DeploymentError(what, where=str(lab.path), hint=hint, code="snapshot-too-old")


async def roll_back(lab: Lab, targets: Mapping[str, str | None], progress: Progress) -> None:
    """Switch the machines off and roll each back to its snapshot, or to its empty disk."""

    async def one(name: str, snapshot: str | None) -> None:
        with progress.step("rollback", name):
            await go_back(lab, lab.machine(name), snapshot)

    await together(*(one(name, snapshot) for name, snapshot in targets.items()))


def refuse_taken(lab: Lab, name: str) -> list[Machine]:
    """Return the machines that are made, if none of them has a snapshot of that name.

    Raises:
        DeploymentError: there is none yet.
        InputError: one has.
    """
    made = _list_made(lab)
    if not made:
        hint = "create them with 'tuchanka up'"
        raise DeploymentError("the lab has no machines yet", where=str(lab.path), hint=hint, code="not-created")
    taken = [machine.name for machine in made if name in machine.snapshots()]
    if taken or name in STAGES:
        what = f"the snapshot {name!r} already exists"
        raise InputError(what, where=", ".join(taken), hint="choose another name", code="snapshot-exists")
    return made


async def take_snapshot(lab: Lab, name: str, progress: Progress) -> None:
    """Stop clusters and machines in good order, keep every machine, and bring back what ran.

    Raises:
        InputError: a machine has a snapshot of that name; nothing has been changed.
    """
    made = refuse_taken(lab, name)
    states = [await stack_of(cluster).observe(lab, cluster) for cluster in lab.topology.clusters]
    running = [lab.topology.cluster(state.name) for state in states if state.running or state.unseen]
    on = {machine.name: machine for machine in made if await machine.power_state() == "on"}
    for cluster in running:
        with progress.step("stop", cluster.name):
            await stack_of(cluster).stop(lab, cluster, [on[one.name] for one in cluster.nodes if one.name in on])

    async def one(machine: Machine) -> None:
        with progress.step("snapshot", machine.name):
            await machine.shut_down()
            await machine.snapshot(name)

    await together(*(one(machine) for machine in made))
    await together(*map(make_ready, on.values()))
    for cluster in running:
        with progress.step("start", cluster.name) as note:
            await stack_of(cluster).start(lab, cluster, note)


def _list_made(lab: Lab) -> list[Machine]:
    return [lab.machine(machine.name) for machine in lab.topology.machines if lab.made(machine.name)]


def target(machine: Machine, name: str) -> str | None:
    """Return the snapshot of the machine that stands for ``name``."""
    if name in machine.snapshots():
        return name
    if name in STAGES:
        earlier = [stage for stage in STAGES[: STAGES.index(name)] if stage in machine.snapshots()]
        return earlier[-1] if earlier else None
    return None


# --- Snapshots of a whole lab that runs: its machines are paused, kept with their memory, and go on, all together


async def snapshot_running(lab: Lab, name: str, progress: Progress) -> None:
    """Keep every machine as it is now; those that are on notice nothing but a jump of the time.

    Raises:
        InputError: the lab's machines can't be kept so, or have a snapshot of that name; nothing has been changed.
    """
    made = refuse_taken(lab, name)
    on = [machine for machine in made if await machine.power_state() == "on"]
    if not all(isinstance(machine, RunningSnapshots) for machine in made):
        what = f"the provider {lab.topology.provider!r} can't take snapshots of running machines"
        hint = "omit --running; the machines are then stopped for the snapshot and started again"
        raise InputError(what, hint=hint, code="no-live-snapshots")
    with progress.step("snapshot", lab.topology.name):
        try:
            await together(*(machine.pause() for machine in on))
            await together(*(_keep_running(machine, name, running=machine in on) for machine in made))
        finally:
            await together(*(machine.resume() for machine in on))
        await together(*map(_set_clock, on))


async def _keep_running(machine: Machine, name: str, *, running: bool) -> None:
    if running and isinstance(machine, RunningSnapshots):
        await machine.save(name)
    else:
        await machine.snapshot(name)


async def go_on_running(lab: Lab, targets: dict[str, str], progress: Progress) -> None:
    """Let the machines that were rolled back go on, where they were kept running.

    ``targets`` maps a machine to its snapshot.
    """
    found = {name: lab.machine(name) for name in targets}
    kept = [
        machine
        for name, machine in found.items()
        if isinstance(machine, RunningSnapshots) and targets[name] in machine.saved()
    ]
    if not kept:
        return
    with progress.step("go on", lab.topology.name):
        await together(*(machine.restore() for machine in kept))
        await together(*(machine.resume() for machine in kept))
        await together(*map(_set_clock, kept))


async def _set_clock(machine: Machine) -> None:
    """Tell it the time that has passed."""
    if isinstance(machine, OwnClock):
        await machine.step_clock(0)
        await machine.correct_clock()
