"""Programs that run inside a machine, sent there as text: they import the standard library alone."""

from importlib.resources import files

from tuchanka.base.runner import Completed, Runner


def text_of(program: str) -> str:
    """Return one of this package's programs."""
    return (files(__name__) / f"{program}.py").read_text(encoding="utf-8")


async def run_inside(machine: Runner, program: str, *arguments: str, timeout: float = 60) -> Completed:
    """Run one of this package's programs on the machine; a status other than 0 is for the caller to judge.

    Raises:
        DeadlineExceeded: it had not ended after ``timeout`` seconds.
        MachineError: the machine is off or can't be reached.
    """
    stdin = text_of(program).encode()
    return await machine.run(["python3", "-", *arguments], stdin=stdin, timeout=timeout, check=False)
