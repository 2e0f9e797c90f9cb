"""Every fault is in the catalogue, and names what is its own."""

from functools import partial
from importlib import import_module
from itertools import groupby
from pkgutil import iter_modules
from types import CodeType, FunctionType
from typing import get_args

import tuchanka.trials.faults
from tuchanka.machines import base
from tuchanka.measure.analysis.checks.catalogue import EXAMINERS
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.fault import Family, Fault
from tuchanka.trials.faults.fencing import restore_watchdogs
from tuchanka.trials.faults.network import reconnect
from tuchanka.trials.faults.power import lose_bmcs, restore_bmcs


def test_the_catalogue_has_the_faults_of_every_module_family_by_family():
    modules = [
        import_module(f"tuchanka.trials.faults.{one.name}") for one in iter_modules(tuchanka.trials.faults.__path__)
    ]
    names = [fault.name for module in modules for fault in getattr(module, "FAULTS", ())]
    assert sorted(names) == sorted(CATALOGUE)
    assert [family for family, _ in groupby(fault.family for fault in CATALOGUE.values())] == [*get_args(Family)]


def test_what_a_fault_names_exists():
    checks = {one.name for one in EXAMINERS}
    named = {fault.name: {*fault.exempt, *fault.promises} for fault in CATALOGUE.values()}
    assert {name: one for name, one in named.items() if one - checks} == {}


def verbs(work: object, seen: set[object]) -> set[str]:
    """Name everything that a function calls or reads, and those that it calls in the faults' folder."""
    if isinstance(work, partial):
        return set[str]().union(*(verbs(part, seen) for part in (work.func, *work.args)))
    if not isinstance(work, FunctionType) or work in seen or not work.__module__.startswith("tuchanka.trials.faults"):
        return set()
    seen.add(work)
    codes, names = [work.__code__], set[str]()
    while codes:
        code = codes.pop()
        names |= set(code.co_names)
        codes += [one for one in code.co_consts if isinstance(one, CodeType)]
    cells = [cell.cell_contents for cell in work.__closure__ or ()]
    called = [work.__globals__[name] for name in names if name in work.__globals__]
    return names.union(*(verbs(one, seen) for one in [*cells, *called]))


def test_a_fault_names_every_capability_that_it_calls():
    # What every machine has is left out, and the healing of the network: it takes back nothing where nothing could be
    # injected. So is what happens to BMCs together with their machines: nothing, where there are none.
    offered = (
        *(base.Runner, base.Power, base.Link, base.Pause, base.Stall, base.DiskHang, base.SlowSystemDisk),
        *(
            base.Traffic,
            base.Latency,
            base.Bmc,
            base.WatchdogFailure,
            base.Panic,
            base.OwnClock,
            base.DiskFaults,
        ),
    )
    # A node of the topology has a "bmc", too.
    own = {one: {name for name in vars(one) if not name.startswith("_")} - {"name", "bmc"} for one in offered}

    def not_named(fault: Fault) -> set[str]:
        seen: set[object] = {reconnect, lose_bmcs, restore_bmcs, restore_watchdogs}
        found = verbs(fault.apply, seen) | verbs(fault.heal, seen)
        return {name for name, known in own.items() if found & known} - set(fault.needs)

    assert {fault.name: missing for fault in CATALOGUE.values() if (missing := not_named(fault))} == {}


def test_a_fault_stands_in_the_module_of_its_family():
    for family in get_args(Family):
        assert {fault.family for fault in import_module(f"tuchanka.trials.faults.{family}").FAULTS} == {family}
