"""The command that serves the live page."""

import asyncio
import os
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from tuchanka.api.call import by_hand
from tuchanka.api.opening import load_topology, locate_lab, open_as_described, open_lab, select_clusters
from tuchanka.api.watching import omit_uncreated
from tuchanka.base.errors import HostError, InputError
from tuchanka.base.waiting import PACE
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.providers import registry
from tuchanka.topology.types import Cluster
from tuchanka.ui.cli.context import Clusters, call_of
from tuchanka.ui.cli.monitoring import stuck_jobs
from tuchanka.ui.cli.options import settings, worded
from tuchanka.ui.cli.output import show_json
from tuchanka.ui.serve.access import read_place
lazy from tuchanka.ui.serve import server
lazy from tuchanka.ui.serve.deployment import Source
lazy from tuchanka.ui.serve.page import Page

LISTEN = "127.0.0.1:8750"
Opened = tuple[Deployment, tuple[Cluster, ...], float]


def serve(
    context: typer.Context,
    clusters: Clusters = None,
    listen: Annotated[
        str | None,
        typer.Option(metavar="ADDRESS:PORT", help="Other addresses than loopback need TLS.", show_default=LISTEN),
    ] = None,
    certificate: Annotated[
        Path | None, typer.Option(metavar="FILE", help="The TLS certificate (PEM).", show_default="none")
    ] = None,
    key: Annotated[
        Path | None, typer.Option(metavar="FILE", help="The certificate's key.", show_default="in --certificate")
    ] = None,
    url: Annotated[
        str, typer.Option(help="The https URL that browsers use, e.g. of a proxy.", show_default="--listen")
    ] = "",
    token_file: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Store the access token, for a stable URL.", show_default="a new token"),
    ] = None,
    runs: Annotated[
        list[Path] | None,
        typer.Option(
            metavar="DIR",
            exists=True,
            file_okay=False,
            help="Another directory of runs to list.",
            show_default="tuchanka-reports",
        ),
    ] = None,
    runs_only: Annotated[bool, typer.Option("--runs-only", help="Show only runs; needs no root.")] = False,
) -> None:
    """Serve a read-only web page with the live clusters, running measurements and reports."""
    if key and not certificate:
        raise InputError("--key needs --certificate", hint="add --certificate, or omit --key")
    ours, place = settings(context), read_place(listen or LISTEN, tls=certificate is not None, url=url)
    source = None if runs_only else Source(*_deployment(context, clusters), stuck_jobs)
    token = server.read_token(token_file)
    page = Page(
        source,
        [Path("tuchanka-reports"), *(runs or ())],
        partial(worded, ours),
        partial(by_hand, managed=ours.managed) if ours.adopted else str,
    )

    def tell(address: str) -> None:
        if ours.json:
            show_json({"address": address})
        else:
            typer.echo(f"{address}\nThis URL grants access to the page. Press Ctrl-C to stop.")

    with server.listen(place, any_port=not (listen or url or token_file)) as listener:
        asyncio.run(server.serve(page, listener, place, token, certificate, key, tell))


def _deployment(context: typer.Context, names: list[str] | None) -> tuple[StateFolder, Callable[[], Opened]]:
    """Return the state directory, and a function that opens the deployment later; a lab need not exist yet.

    The function returns the deployment, the clusters to watch (``names``), and the factor that stretches their
    timeouts.
    """
    topology, _ = load_topology(call_of(context))
    chosen = select_clusters(topology, names)
    if topology.on_servers:
        servers = open_as_described(call_of(context))
        servers.machines_of(chosen)  # without ssh or its configuration there is nothing to wait for
        return StateFolder(servers.path), lambda: (servers, chosen, 1.0)
    folder = StateFolder(locate_lab(call_of(context)))
    if folder.exists:
        open_lab(call_of(context))  # where that needs root, sudo is asked now
    return folder, partial(_open, context, folder, names)


def _open(context: typer.Context, folder: StateFolder, names: list[str] | None) -> Opened:
    """Open the lab, and return it with the clusters to watch and the factor that stretches its timeouts."""
    provider = folder.read_marker().provider
    if os.geteuid() != 0 and registry.needs_root(provider):
        hint = "start 'tuchanka serve' again"
        raise HostError("there is a lab now, and watching it needs root", hint=hint, code="needs-root")
    with ExitStack() as resources:
        lab = open_lab(replace(call_of(context), resources=resources))
        return (
            lab,
            select_clusters(lab.topology, names) if names else omit_uncreated(lab, lab.topology.clusters),
            PACE.get(),
        )
