"""``tuchanka completion``: what a shell needs to complete its commands."""

from importlib import resources
from typing import Annotated, Literal

import typer


def completion(shell: Annotated[Literal["bash", "zsh", "fish"], typer.Argument(help="The shell.")]) -> None:
    """Print the completion script for a shell.

    For ~/.bashrc: [bold]source <(tuchanka completion bash)[/]

    For ~/.zshrc, after compinit: [bold]source <(tuchanka completion zsh)[/]

    For ~/.config/fish/config.fish: [bold]source (tuchanka completion fish | psub)[/]
    """
    script = resources.files("tuchanka.ui.completion").joinpath(f"tuchanka.{shell}")
    typer.echo(script.read_text(encoding="utf-8"), nl=False)
