"""Starts a lab's BMC daemon and speaks to it: how a BMC is to behave, and what it says."""

import json
import secrets
from collections.abc import Collection, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal, get_args

from tuchanka.base.errors import MachineError
from tuchanka.base.files import write_atomically
from tuchanka.base.waiting import wait_until
from tuchanka.machines.base import BmcBehaviour
from tuchanka.machines.programs import ask_daemon, start_daemon
from tuchanka.topology.types import Topology


@dataclass(frozen=True, slots=True)
class BmcSpec:
    """What the daemon needs to know, in JSON's types.

    ``folder`` is the lab's, ``topology`` the file that it was built from, ``run`` the folder for sockets and files.
    ``addresses`` maps a machine to its BMC's address, with the prefix length.
    """

    folder: str
    topology: str
    watchdog_s: float
    run: str
    addresses: dict[str, str]


# --- How a BMC behaves: what it answers, and what it does about an order, for each ``BmcBehaviour``. Pure
#
# ``ipmi_sim`` asks for ``power`` and sets ``power``, ``reset`` and more (``shutdown``, ``boot``), several in a call.

Order = Literal["power-on", "power-off", "reset"]
ORDERS: dict[tuple[str, str], Order] = {
    ("power", "0"): "power-off",
    ("power", "1"): "power-on",
    ("reset", "1"): "reset",
    ("reset", "0"): "reset",
}


@dataclass(frozen=True, slots=True)
class State:
    """How a BMC is to behave; ``machine`` is the one whose power it has, ``told_off``: it was told to switch off."""

    machine: str
    behaviour: BmcBehaviour = "works"
    told_off: bool = False

    @property
    def answers(self) -> bool | None:
        """``False`` if the simulated BMC reports "off" whatever the power is; ``None`` if it reports the truth."""
        if self.behaviour == "forgot" or (self.behaviour == "lies" and self.told_off):
            return False
        return None

    @property
    def obeys(self) -> bool:
        """Whether the simulated BMC carries out power commands."""
        return self.behaviour in {"works", "slow", "wrong node"}


def parsed_state(text: str, machines: Collection[str]) -> State:
    """Parse a BMC's state from JSON; raise ``ValueError`` if it is invalid or names none of the ``machines``."""
    try:
        state = State(**json.loads(text))
        known = state.machine in machines and state.behaviour in get_args(BmcBehaviour)
    except TypeError as error:
        raise ValueError(f"no state of a BMC: {text}") from error
    if not known:
        raise ValueError(f"the request to the BMC daemon names an unknown machine or behaviour: {text}")
    return state


def orders(words: Sequence[str]) -> tuple[Order, ...]:
    """Return the power commands in ipmi_sim's ``NAME VALUE NAME VALUE …``; other pairs are ignored."""
    return tuple(ORDERS[pair] for pair in zip(words[::2], words[1::2], strict=False) if pair in ORDERS)


def answer(asked: Sequence[str], *, on: bool) -> str:
    """Return ipmi_sim's reply ``NAME:VALUE …`` for the ``asked`` names: 1 for ``power`` if ``on``, else 0."""
    return " ".join(f"{name}:{int(name == 'power' and on)}" for name in asked)


ANSWER_S = 5.0
START_S = 20.0
STATE_FILE = "state.json"
"""What keeps how a BMC behaves, for the next daemon."""
PASSWORD_BYTES = 12
"""16 letters: IPMI 2.0 takes at most 20 (ipmitool(1), ``-f``)."""


def addresses(topology: Topology) -> dict[str, str]:
    """Return machine → its BMC's address with the prefix length, of those that have one. Pure."""
    prefix = topology.network.subnet.prefixlen
    return {node: f"{address}/{prefix}" for node, address in topology.bmcs.items()}


def password(file: Path) -> str:
    """Return the BMC password in the file, which is generated if the file is missing."""
    if not file.exists():
        file.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(file, secrets.token_urlsafe(PASSWORD_BYTES), mode=0o600)
    return file.read_text()


async def start(spec: BmcSpec, enter: Sequence[str], log: Path) -> None:
    """Start the lab's BMC daemon unless it answers; the prefix ``enter`` enters its cgroup and namespace."""
    run, some = Path(spec.run), next(iter(spec.addresses))

    async def answers() -> bool:
        return await ask(run, some, "state") is not None

    if await answers():
        return
    run.mkdir(parents=True, exist_ok=True, mode=0o700)
    file = run / "spec.json"
    write_atomically(file, json.dumps(asdict(spec)))
    for name in spec.addresses:
        (run / name).mkdir(exist_ok=True, mode=0o700)
    await start_daemon("tuchanka.machines.providers.bmc.daemon", file, enter=enter, log=log)
    await wait_until(answers, deadline_s=START_S, interval_s=0.05, what="the start of the BMCs", hint=f"see {log}")


async def ask(run: Path, machine: str, words: str) -> str | None:
    """Ask the daemon something about a machine's BMC and return its answer; ``None``: there is no daemon."""
    try:
        return await ask_daemon(run / "socket", f"{machine} {words}", ANSWER_S)
    except TimeoutError as error:
        raise MachineError(f"the BMC daemon did not answer {words!r} within {ANSWER_S:g} s", where=machine) from error


async def behave(run: Path, machine: str, behaviour: BmcBehaviour, other: str) -> None:
    """Set a simulated BMC's behaviour; with ``wrong node``, it controls the machine ``other`` instead.

    ``run`` is the directory of the BMC daemon's socket and state.

    Without a daemon, ``works`` takes effect at the next start, and any other behaviour raises ``MachineError``.
    """
    state = State(other if behaviour == "wrong node" else machine, behaviour)
    reply = await ask(run, machine, f"behave {json.dumps(asdict(state))}")
    if reply is None and behaviour == "works":
        (run / machine / STATE_FILE).unlink(missing_ok=True)
    elif reply != "ok":
        hint = "run 'tuchanka up' to start the lab's BMCs"
        raise MachineError("its BMC does not answer", where=machine, hint=hint, code="bmc-unreachable")


async def behaviour(run: Path, machine: str) -> BmcBehaviour:
    """Return the behaviour of the machine's simulated BMC; ``off`` if no daemon answers."""
    reply = await ask(run, machine, "state")
    return next((name for name in get_args(BmcBehaviour) if reply == f"ok {name}"), "off")
