"""The command ``restore`` on a node."""

import argparse
import asyncio
import os
import sys
from collections.abc import Sequence

from tuchanka.base.errors import DeploymentBusy, DeploymentError, NotConfirmed, TuchankaError
from tuchanka.node.common.files import CLEAR, UNIT
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.postgres.work_unit import limit_rate, parse_rate
from tuchanka.node.rejoin.healer import Healer
from tuchanka.node.rejoin.state import take_lock
from tuchanka.node.restore.local import LocalRestorer
from tuchanka.node.restore.node_state import SETTINGS, NodeSettings, load_settings
from tuchanka.node.restore.restorer import Steps


class TerminalRestorer(LocalRestorer):
    """Asks at the terminal before it discards acknowledged commits; ``accepted`` has the instances that may."""

    accepted: frozenset[str] = frozenset()

    def confirm_losses(self, steps: Steps) -> None:
        """Ask once about each instance's loss, and raise ``NotConfirmed`` unless the answer is yes."""
        for step in (step for step in steps if step.loss):
            if self.force or step.instance in self.accepted:
                self.say(f"this will {step.loss}")
            elif not (sys.stdin.isatty() and _ask(f"This will {step.loss}. Continue?")):
                raise NotConfirmed(f"this would {step.loss}", where=self.node, hint="pass --yes to proceed")
            self.accepted |= {step.instance}


async def restore(restorer: LocalRestorer, *, dry_run: bool) -> None:
    """Plan this node's restore, and print the steps or carry them out; an automatic rejoin is stopped first."""
    takes_over = restorer.settings.rejoins and not dry_run
    if takes_over:
        await restorer.stop_services([UNIT])
        if not take_lock():
            raise DeploymentBusy("another restore is running", where=restorer.node, hint="wait for its end")
    steps = await restorer.plan()
    if not steps:
        restorer.say(f"{restorer.node}: nothing to do, all its standbys are streaming")
    elif dry_run:
        for number, step in enumerate(steps, 1):
            restorer.say(f"{number}. {step.text}")
    else:
        await restorer.carry_out(steps)
        for name in dict.fromkeys(step.instance for step in steps if step.instance):
            restorer.say(f"{name}: streams")
    if takes_over:
        await restorer.machine.run(["sh", "-c", CLEAR])


def parse_arguments(settings: NodeSettings, words: Sequence[str] | None) -> argparse.Namespace:
    """Read the command line; a wrong one ends the program with status 2."""
    parser = argparse.ArgumentParser(
        prog="restore",
        description=(
            f"Rejoins {settings.node} to {settings.cluster} as a standby; "
            "standbys that are streaming are not changed."
        ),
        epilog="Exit status: 0 success or nothing to do, 2 invalid usage or not confirmed, 3 refused or failed.",
    )
    parser.add_argument("--dry-run", action="store_true", help="only show the steps and their reasons")
    parser.add_argument("--yes", action="store_true", help="don't ask before commits are discarded")
    parser.add_argument(
        "--force",
        action="store_true",
        help=(
            "proceed even if the node may have the only copy of some data, or the required disk space is unknown; "
            "a primary is never overwritten"
        ),
    )
    parser.add_argument(
        "--max-rate", metavar="RATE", help="limit a base backup to this rate in bytes per second, such as 50MB"
    )
    parser.add_argument(
        "--on-boot", action="store_true", help="start or rejoin the cluster after a boot; used by start_on_boot"
    )
    parser.add_argument(
        "instances", nargs="*", metavar="INSTANCE", help=", ".join(instance.name for instance in settings.instances)
    )
    return parser.parse_args(words)


def main(words: Sequence[str] | None = None, settings_file: str = SETTINGS) -> int:
    """Run the node's command ``restore`` with the arguments ``words``, and return its exit status."""
    try:
        settings = load_settings(settings_file)
        arguments = parse_arguments(settings, words)
        names = [settings.instance(name).name for name in arguments.instances]
        if os.geteuid() != 0:
            hint = "repeat the command with sudo"
            raise DeploymentError("restoring needs root", where=settings.node, hint=hint, code="needs-root")
        machine = ThisMachine(settings.node)
        if arguments.on_boot:
            # A refusal is no failure: systemd would retry, also after the objecting peer has gone.
            asyncio.run(Healer(machine, lambda: settings, lambda: None).run())
            return 0
        with limit_rate(None if arguments.max_rate is None else parse_rate(arguments.max_rate)):
            restorer = TerminalRestorer(machine, settings, _say, names, force=arguments.force)
            restorer.accepted = frozenset(instance.name for instance in settings.instances if arguments.yes)
            asyncio.run(restore(restorer, dry_run=arguments.dry_run))
    except TuchankaError as error:
        sys.stderr.write(f"restore: error: {error}\n")
        return error.exit_status
    return 0


def _ask(question: str) -> bool:
    sys.stderr.write(f"{question} [y/N]: ")
    sys.stderr.flush()
    return sys.stdin.readline().strip().lower() in {"y", "yes"}


def _say(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()
