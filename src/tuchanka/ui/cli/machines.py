"""Commands that make, keep and take away machines."""

import os
from pathlib import Path
from typing import Annotated, Literal

import typer

from tuchanka.api.labs import bring_up_clusters, build_lab, destroy_lab
from tuchanka.api.opening import (
    load_topology,
    locate_lab,
    lock_lab,
    open_lab,
)
from tuchanka.api.running import run
from tuchanka.base.errors import DeploymentError, HostError, InputError
from tuchanka.cluster.contract.blueprint import watchdog_s, with_topology
from tuchanka.cluster.deployment.folder import STAGES, recall_topology, topology_at
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.state_store.journal import edit_entries
from tuchanka.machines.base import Machine
from tuchanka.machines.providers import images, registry
from tuchanka.manage.apply import changes
from tuchanka.manage.install import pipeline
from tuchanka.manage.moves import record
from tuchanka.manage.operations import power
from tuchanka.trials.faults.injection import heal_all
from tuchanka.trials.faults.marks import forget
from tuchanka.ui.cli.context import Clusters, Targets, call_of
from tuchanka.ui.cli.options import AcceptLoss, Yes, settings
from tuchanka.ui.cli.output import show, show_advice, show_json, show_result, sure
from tuchanka.ui.cli.progress import TerminalProgress


def up(
    context: typer.Context,
    clusters: Clusters = None,
    until: Annotated[
        Literal["create", "install", "setup"] | None,
        typer.Option(help="Stop after this stage (labs only).", show_default="healthy"),
    ] = None,
    yes: AcceptLoss = False,
) -> None:
    """Create, start or repair clusters until they are healthy.

    Example: [bold]tuchanka up prod[/]
    """
    stages = {"create": pipeline.create, "install": pipeline.install, "setup": pipeline.setup}
    if until:
        build_lab(call_of(context), clusters, stages[until])
    else:
        bring_up_clusters(call_of(context, yes=yes), clusters)


def image(
    context: typer.Context,
    do: Annotated[
        Literal["build", "save", "load"], typer.Argument(help="Build the image, save it to a file, or load it.")
    ] = "build",
    file: Annotated[Path | None, typer.Argument(help="The file to save or load.", show_default="none")] = None,
) -> None:
    """Build the base image of lab machines, or save or load it as a file.

    Example: [bold]sudo tuchanka image save FILE[/]
    """
    if (file is None) != (do == "build"):
        hint = "pass the name of the image file" if file is None else "run 'tuchanka image' to build the image"
        raise InputError(f"'image {do}' takes {'a file' if file is None else 'no file'}", hint=hint)
    topology, _ = load_topology(call_of(context))
    if do != "build" and os.geteuid() != 0:
        hint = "repeat the command with sudo"
        raise HostError("saving or loading an image needs root", hint=hint, code="needs-root")
    provider = registry.make(locate_lab(call_of(context)), topology, watchdog_s=watchdog_s(topology))
    if do == "load" and file is not None:
        run(images.look_into(provider.recipes, file))
    with TerminalProgress() as progress, progress.step("image" if file is None else do) as note:
        if file is None:
            run(provider.make_image(note))
            return
        file = file.absolute()
        loaded = run((images.save if do == "save" else images.load)(provider.recipes, file, note))
        lacking = [recipe.name for recipe in provider.recipes if recipe.name not in loaded]
        if not lacking:
            run(provider.make_image(note))  # virtual machines have disks made of it
    show(f"{', '.join(loaded)} {'saved in' if do == 'save' else 'loaded from'} {file}")
    if lacking:
        show_advice(context, f"{', '.join(lacking)} is not in the file: run 'tuchanka up' to build the missing image")


def create(context: typer.Context, clusters: Clusters = None) -> None:
    """Create a lab's machines, with a host name, a network and SSH."""
    build_lab(call_of(context), clusters, pipeline.create)


def install(context: typer.Context, clusters: Clusters = None) -> None:
    """Create a lab's machines, and install all packages and files."""
    build_lab(call_of(context), clusters, pipeline.install)


def setup(context: typer.Context, clusters: Clusters = None) -> None:
    """Create and install a lab's machines, and set up the clusters without starting them."""
    build_lab(call_of(context), clusters, pipeline.setup)


def snapshots(context: typer.Context) -> None:
    """List the snapshots of every machine, oldest first."""
    with lock_lab(call_of(context)) as lab:
        listed = {machine.name: list(lab.machine(machine.name).snapshots()) for machine in lab.topology.machines}
    lines = (f"{machine:<14} {' '.join(names) or '(not created)'}" for machine, names in listed.items())
    show_result(context, listed, *lines)


def snapshot(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="A name for the new snapshot.")],
    as_it_runs: Annotated[
        bool,
        typer.Option(
            "--running", help="Also save the machines' memory instead of shutting them down (libvirt only)."
        ),
    ] = False,
) -> None:
    """Take a snapshot of all machines of a lab; they are shut down for it, and then returned to their state."""
    if not name.replace("-", "").replace("_", "").isalnum() or len(name) > 40:
        raise InputError(f"{name!r} is not a valid snapshot name", hint="use letters, digits, - and _, 40 at most")
    with lock_lab(call_of(context)) as lab, TerminalProgress() as progress:
        run((pipeline.snapshot_running if as_it_runs else pipeline.take_snapshot)(lab, name, progress))


def rollback(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="A stage (install, setup) or a snapshot.")],
    yes: Yes = False,
) -> None:
    """Roll a lab back to a stage or snapshot; later changes are lost.

    The machines are off afterwards; start them with [bold]tuchanka up[/]. After a snapshot with --running, they
    resume instead.
    """
    with lock_lab(call_of(context)) as lab:
        then, newer = _lab_at(lab, name)
        targets = pipeline.rollback_targets(then, name)
        for cluster in pipeline.made_later(lab, name):
            show(f"{cluster.name} was created after {name!r}, and isn't rolled back")
        sure(f"discard all changes on {len(targets) + len(newer)} machines since {name!r}", yes=yes)
        with TerminalProgress() as progress:
            run(pipeline.roll_back(then, targets, progress))
            changed = recall_topology(lab.folder, name, then.snapshots())
            run(pipeline.roll_back(lab, dict.fromkeys(newer), progress))
            changes.drop_notes(lab.path)
            run(_go_on(open_lab(call_of(context)) if changed else lab, targets, progress))


def _lab_at(lab: Lab, snapshot: str) -> tuple[Lab, list[str]]:
    """Return the lab with the machines that it had at a snapshot, and the names of the machines created since.

    Raises:
        DeploymentError: one that has left since is gone for good.
    """
    topology = topology_at(lab.folder, snapshot)
    current, former = (
        {machine.name for machine in described.machines} for described in (lab.topology, topology or lab.topology)
    )
    if topology is None or current == former:
        return lab, []
    for name in sorted(former - current):
        if topology.is_node(name) and not lab.made(name) and snapshot not in STAGES:
            what = f"{name} was purged after the snapshot {snapshot!r}"
            raise DeploymentError(what, where=str(lab.path), hint="choose a later snapshot", code="snapshot-too-old")
    return with_topology(lab, topology), sorted(name for name in current - former if lab.made(name))


async def _go_on(lab: Lab, targets: dict[str, str], progress: Progress) -> None:
    """After a rollback, clear faults and unfinished operations, and resume the machines whose memory was saved."""
    # What is left of faults is outside the disks: links and traffic. The machines are off.
    await heal_all(lab, power=False)
    forget(lab)
    record.forget_all(lab.path)
    edit_entries(lab.path, lambda entry: entry.end())
    await pipeline.go_on_running(lab, targets, progress)


def destroy(
    context: typer.Context,
    yes: Yes = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would be deleted.")] = False,
) -> None:
    """Delete the lab with its machines, network, processes and state directory; images and reports are kept."""
    path, traces = destroy_lab(call_of(context, yes=yes), dry_run=dry_run)
    if traces is None:
        show(f"there is no lab in {path}")
    for trace in traces or ():
        show(f"would delete {trace}")


def _machines(lab: Lab, names: list[str] | None) -> tuple[Machine, ...]:
    """Return the named machines, by default all that exist; a cluster's name stands for its nodes."""
    if not names:
        return tuple(lab.machine(machine.name) for machine in lab.topology.machines if lab.made(machine.name))
    clusters = {cluster.name: cluster for cluster in lab.topology.clusters}
    selected = dict.fromkeys(
        machine
        for name in names
        for machine in ([node.name for node in clusters[name].nodes] if name in clusters else [name])
    )
    return tuple(lab.machine(name) for name in selected)


def power_on(context: typer.Context, targets: Targets = None) -> None:
    """Power on a lab's machines; a node with automatic rejoin then rejoins its cluster.

    A frozen machine is resumed.
    """
    with lock_lab(call_of(context)) as lab, TerminalProgress() as progress:
        run(power.power_on(lab, _machines(lab, targets), progress))
        _say_power(context, lab, targets)


def _say_power(context: typer.Context, lab: Lab, names: list[str] | None) -> None:
    """With ``--json``, print the power state of the named machines."""
    if settings(context).json:

        async def look() -> dict[str, str]:
            return {machine.name: await machine.power_state() for machine in _machines(lab, names)}

        show_json(run(look()))


def shut_down(context: typer.Context, targets: Targets = None) -> None:
    """Shut down a lab's machines cleanly, after stopping their clusters."""
    with lock_lab(call_of(context)) as lab, TerminalProgress() as progress:
        run(power.shut_down(lab, _machines(lab, targets), progress))
        _say_power(context, lab, targets)


def power_off(context: typer.Context, targets: Targets = None) -> None:
    """Cut the power of a lab's machines, without a clean shutdown."""
    with lock_lab(call_of(context)) as lab, TerminalProgress() as progress:
        run(power.power_off(_machines(lab, targets), progress))
        _say_power(context, lab, targets)
