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
    """Build the OS image of the lab's machines, and set up the lab's network."""
    with progress.step("image") as note:
        await lab.provider.make_image(note)
    await lab.provider.prepare()


async def must_boot(lab: Lab, machines: Iterable[Machine], progress: Progress) -> None:
    """Build the lab's OS image if it is missing, as after a tuchanka update, and one of the machines is off."""
    if all_there(lab.provider.recipes):
        return
    if any([await machine.power_state() == "off" for machine in machines]):
        await make_image(lab, progress)


async def create(lab: Lab, chosen: tuple[Cluster, ...], progress: Progress) -> None:
    """Create the lab's machines for the ``chosen`` clusters, and the witness, without installing their software."""
    await make_image(lab, progress)
    await _each_machine(lab, lab.machines_of(chosen), progress, "create", machines.create)


async def install(lab: Lab, chosen: tuple[Cluster, ...], progress: Progress) -> None:
    """Create the lab's machines for the ``chosen`` clusters, and the witness, and install their software.

    Raises:
        InputError: a file that the topology names can't be used; nothing has been made then.
    """
    names = [machine.name for machine in lab.machines_of(chosen)]
    if any("install" not in lab.stages(name) for name in names):
        must_have_own_files(lab.topology)
    await make_machines(lab, names, progress)


async def setup(lab: Lab, chosen: tuple[Cluster, ...], progress: Progress) -> None:
    """Create, install and configure the ``chosen`` clusters of a lab, as far as not done yet; start no cluster."""
    fresh = [machine.name for machine in lab.machines_of(chosen) if "install" not in lab.stages(machine.name)]
    await install(lab, chosen, progress)
    await together(*(_setup(lab, cluster, fresh, progress) for cluster in chosen))


async def make_machines(lab: Lab, names: Iterable[str], progress: Progress) -> None:
    """Create the named lab machines and install their software, unless done; snapshot each after both stages."""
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
    """Configure a lab's cluster without starting it, and snapshot its nodes as the stage ``setup``, unless done.

    Each node is first reverted to its ``install`` snapshot, except the ``fresh`` ones, which were just installed.
    """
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
    """Snapshot a lab's machine under the name of a build ``stage``, and record that stage as completed."""
    stamp_folder(lab.path)
    await machine.snapshot(stage)
    lab.keep_stages(machine.name, (*lab.stages(machine.name), stage))


async def go_back(lab: Lab, machine: Machine, name: str | None) -> None:
    """Power a lab's machine off and revert it to the snapshot ``name``, or with None to its empty disk.

    Also records that it has lost its later build stages, and may lack rotated secrets.
    """
    await machine.power_off()
    snapshots = machine.snapshots()
    if name is None or name in snapshots:
        left = snapshots[: snapshots.index(name) + 1] if name else ()
        lab.keep_stages(machine.name, [stage for stage in lab.stages(machine.name) if stage in left])
    if name not in {None, "create"}:
        renewal.went_back(lab, machine.name)
    await machine.rollback(name)


def made_later(lab: Lab, name: str) -> tuple[Cluster, ...]:
    """Return the lab's clusters that were created after the snapshot ``name``, which a rollback leaves alone.

    Empty if ``name`` is a build stage, or if no cluster has that snapshot on all its nodes.
    """
    if name in STAGES:
        return ()
    made = [cluster for cluster in lab.topology.clusters if any(lab.made(node.name) for node in cluster.nodes)]
    has_snapshot = {created.name: [name in node.snapshots() for node in lab.nodes(created)] for created in made}
    if not any(map(all, has_snapshot.values())):
        return ()
    return tuple(created for created in made if not any(has_snapshot[created.name]))


def rollback_targets(lab: Lab, name: str) -> dict[str, str]:
    """Return machine → the snapshot that it reverts to when the lab is rolled back to the snapshot ``name``.

    A machine that lacks a build stage (the witness has no ``setup``) reverts to its last one. Left out are machines
    that don't exist yet, and clusters created after the snapshot, with the witness, which stores nothing of theirs.

    Raises ``UnknownName`` if a machine lacks the snapshot, and ``DeploymentError`` if the rollback would harm a
    cluster that was created later.
    """
    later = made_later(lab, name)
    if later:
        _must_do_without(lab, name, later)
    staying = {node.name for cluster in later for node in cluster.nodes}
    if later and lab.topology.witness:
        staying.add(lab.topology.witness.name)
    made = [machine for machine in _list_made(lab) if machine.name not in staying]
    candidates = {machine.name: target(machine, name) for machine in made}
    targets = {machine: snapshot for machine, snapshot in candidates.items() if snapshot is not None}
    if len(targets) < len(made) or name not in targets.values():
        anywhere = {snapshot_name for machine in made for snapshot_name in machine.snapshots()}
        everywhere = set.intersection(*(set(machine.snapshots()) for machine in made)) if made else set()
        stages = [stage for stage in STAGES if stage in anywhere]
        raise UnknownName("snapshot", name, stages + sorted(everywhere - {*STAGES}))
    return targets


def _must_do_without(lab: Lab, name: str, later: Iterable[Cluster]) -> None:
    """Raise ``DeploymentError`` if a rollback to the snapshot ``name`` would harm the clusters created ``later``."""
    names = ", ".join(cluster.name for cluster in later)
    shared = [machine.name for machine in lab.topology.services if lab.made(machine.name)]
    before = topology_at(lab.folder, name)
    changed = before is not None and any(before.cluster(newer.name) != newer for newer in later)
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
    """Check that ``name`` is free for a new snapshot, and return the lab's existing machines.

    Raises ``InputError`` if the name is taken, and ``DeploymentError`` if the lab has no machines yet.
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
    """Shut a lab's clusters and machines down, snapshot each machine as ``name``, and restart what was running.

    Raises:
        InputError: a machine has a snapshot of that name; nothing has been changed.
    """
    created = refuse_taken(lab, name)
    states = [await stack_of(cluster).observe(lab, cluster) for cluster in lab.topology.clusters]
    running = [lab.topology.cluster(state.name) for state in states if state.running or state.unseen]
    on = {machine.name: machine for machine in created if await machine.power_state() == "on"}
    for cluster in running:
        with progress.step("stop", cluster.name):
            await stack_of(cluster).stop(lab, cluster, [on[one.name] for one in cluster.nodes if one.name in on])

    async def one(machine: Machine) -> None:
        with progress.step("snapshot", machine.name):
            await machine.shut_down()
            await machine.snapshot(name)

    await together(*(one(machine) for machine in created))
    await together(*map(make_ready, on.values()))
    for cluster in running:
        with progress.step("start", cluster.name) as note:
            await stack_of(cluster).start(lab, cluster, note)


def _list_made(lab: Lab) -> list[Machine]:
    return [lab.machine(machine.name) for machine in lab.topology.machines if lab.made(machine.name)]


def target(machine: Machine, name: str) -> str | None:
    """Return the snapshot to which a machine reverts for ``name``, or None if it has none.

    If ``name`` is a build stage (create, install, setup) that the machine lacks, that is its latest earlier stage.
    """
    candidates = STAGES[: STAGES.index(name) + 1] if name in STAGES else [name]
    return next((snapshot for snapshot in reversed(candidates) if snapshot in machine.snapshots()), None)


# --- Snapshots of a whole lab that runs: its machines are paused, kept with their memory, and go on, all together


async def snapshot_running(lab: Lab, name: str, progress: Progress) -> None:
    """Snapshot all of a lab's machines with their memory; running ones are paused, and notice only a time jump.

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
    """Snapshot a machine as ``name``, including its memory if it is ``running`` and its provider can do that."""
    if running and isinstance(machine, RunningSnapshots):
        await machine.save(name)
    else:
        await machine.snapshot(name)


async def go_on_running(lab: Lab, targets: dict[str, str], progress: Progress) -> None:
    """After a rollback, resume the machines whose snapshot includes their memory, and correct their clocks.

    ``targets`` maps a machine to its snapshot.
    """
    reverted = {name: lab.machine(name) for name in targets}
    resumable = [
        machine
        for name, machine in reverted.items()
        if isinstance(machine, RunningSnapshots) and targets[name] in machine.saved()
    ]
    if not resumable:
        return
    with progress.step("go on", lab.topology.name):
        await together(*(machine.restore() for machine in resumable))
        await together(*(machine.resume() for machine in resumable))
        await together(*map(_set_clock, resumable))


async def _set_clock(machine: Machine) -> None:
    """Set a resumed machine's clock to the host's time, if it has a clock of its own."""
    if isinstance(machine, OwnClock):
        await machine.step_clock(0)
        await machine.correct_clock()
