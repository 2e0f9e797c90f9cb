"""Faults of the services around the clusters: each fails alone, and before the primary is lost."""

import time
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial

from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.machines.base import Machine, Power
from tuchanka.machines.systems import LAB_SYSTEM
from tuchanka.services.zabbix.names import ZABBIX
from tuchanka.topology.types import DIRECTORY, KDC
from tuchanka.trials.faults.conditions import survives
from tuchanka.trials.faults.fault import Fault, Heal, HealRank, Target
from tuchanka.trials.faults.power import power_off, power_on

NEEDS = (Runner, Power)


async def machines_on(machines: Iterable[Machine]) -> tuple[Machine, ...]:
    """Return the machines that are powered on, after waiting until they accept commands."""
    powered = [machine for machine in machines if await machine.power_state() == "on"]
    for machine in powered:
        await machine.wait_ready()
    return tuple(powered)


async def that_run(service: str, target: Target) -> tuple[Machine, ...]:
    """Return the target's powered-on machines that run an auxiliary service (such as LDAP), once they have booted."""
    running = {machine.name for machine in target.deployment.topology.services if service in machine.runs}
    return await machines_on(machine for machine in target.machines if machine.name in running)


def all_that_run(service: str, target: Target) -> list[Machine]:
    """Return all lab machines that the topology assigns an auxiliary service, such as LDAP or the KDC."""
    deployment = target.deployment
    return [deployment.machine(machine.name) for machine in deployment.topology.services if service in machine.runs]


async def run_on_all(machines: Iterable[Machine], script: str) -> float:
    """Have all machines run a script; return when they had, in seconds of CLOCK_MONOTONIC."""
    await together(*(machine.run(["sh", "-e"], stdin=script.encode()) for machine in machines))
    return time.monotonic()


async def apply_script(script: str, target: Target) -> float:
    """Run a script on the machines of the target; return the monotonic time of its end."""
    return await run_on_all(target.machines, script)


async def heal_script(service: str, script: str, target: Target) -> None:
    """Run a script on those machines of the target that run the service."""
    await run_on_all(await that_run(service, target), script)


@dataclass(frozen=True, slots=True)
class Failure:
    """A way in which a service fails: a script does it on its machine."""

    name: str
    does: str
    script: str
    proves: str


def failures(service: str, correct: str, expect: str, *ways: Failure) -> tuple[Fault, ...]:
    """Return two faults for each way an auxiliary service can fail: alone, and followed by the primary's loss.

    The script ``correct`` undoes any of them, and is safe where the service runs. ``expect`` describes the outcome of
    the failure alone.
    """
    heal = partial(heal_script, service, correct)

    async def heal_both(target: Target) -> None:
        await run_on_all(all_that_run(service, target), correct)
        await power_on(target)

    return tuple(
        fault for way in ways for fault in (_alone(way, expect, heal), _then_primary(way, service, heal_both))
    )


def _alone(way: Failure, expect: str, heal: Heal) -> Fault:
    return Fault(
        name=way.name,
        family="services",
        scope="service",
        needs=NEEDS,
        does=way.does,
        expect=expect,
        proves=way.proves,
        apply=partial(apply_script, way.script),
        heal=heal,
        heal_rank=HealRank.PROCESSES,
        predicts="unnoticed",
    )


def _then_primary(way: Failure, service: str, heal: Heal) -> Fault:

    async def fail(target: Target) -> float:
        await run_on_all(all_that_run(service, target), way.script)
        return await power_off(target)

    return Fault(
        name=f"{way.name}-then-primary",
        family="services",
        scope="node",
        needs=NEEDS,
        does=f"{way.does}; then cuts the primary's power",
        expect="a standby is promoted, exactly as if the service were healthy",
        proves="Neither a promotion nor a standby's reconnection waits for the failed service.",
        apply=fail,
        heal=heal,
        heal_rank=None,
        returns=survives,
        role="primary",
        predicts="failover",
    )


STOP, START = "systemctl stop {}\n", "systemctl start {}\n"
FREEZE, WAKE = "systemctl kill --signal=STOP {}\n", "systemctl kill --signal=CONT {} 2> /dev/null || true\n"
SLAPD, KRB5_KDC, ZABBIX_SERVER = "slapd.service", "krb5-kdc.service", "zabbix-server.service"
SKEW_DROP_IN = f"/run/systemd/system/{KRB5_KDC}.d/skew.conf"
# Twice what Kerberos bears by default.
SKEW_MINUTES = 10
SKEW = f"""\
mkdir -p {SKEW_DROP_IN.rpartition("/")[0]}
library=$({LAB_SYSTEM.commands.list_files} libfaketime | grep /libfaketime.so.1)
printf '[Service]\\nEnvironment=LD_PRELOAD=%s FAKETIME=+{SKEW_MINUTES}m\\n' "$library" > {SKEW_DROP_IN}
systemctl daemon-reload
systemctl restart {KRB5_KDC}
"""
UNSKEW = f"""\
if [ -e {SKEW_DROP_IN} ]; then
    rm {SKEW_DROP_IN}
    systemctl daemon-reload
    systemctl stop {KRB5_KDC}
fi
"""

FAULTS = (
    *failures(
        DIRECTORY,
        WAKE.format(SLAPD) + START.format(SLAPD),
        "logins with an LDAP password fail; other clients are not affected",
        Failure(
            "directory-off",
            "stops the LDAP directory",
            STOP.format(SLAPD),
            "Only LDAP password logins depend on the LDAP directory, and no role is dropped while it is down.",
        ),
        Failure(
            "directory-hung",
            "freezes the LDAP directory, so that connections are accepted but never answered",
            FREEZE.format(SLAPD),
            "A login that waits for the LDAP directory times out.",
        ),
    ),
    *failures(
        KDC,
        WAKE.format(KRB5_KDC) + UNSKEW + START.format(KRB5_KDC),
        "clients are not affected; standbys use their tickets for a day, and then their password",
        Failure(
            "kdc-off",
            "stops the KDC",
            STOP.format(KRB5_KDC),
            "Replication and applications continue without the Kerberos KDC.",
        ),
        Failure(
            "kdc-hung",
            "freezes the KDC, so that requests are never answered",
            FREEZE.format(KRB5_KDC),
            "Replication and applications do not wait for an unresponsive Kerberos KDC.",
        ),
        Failure(
            "kdc-skewed",
            f"sets the KDC's clock {SKEW_MINUTES} minutes ahead, so that its tickets cannot be obtained or used",
            SKEW,
            "Rejected Kerberos tickets do not stop replication.",
        ),
    ),
    *failures(
        ZABBIX,
        START.format(ZABBIX_SERVER),
        "clients are not affected; Zabbix sends no notifications, which 'tuchanka alarms' reports",
        Failure(
            "monitor-off",
            "stops the Zabbix server",
            STOP.format(ZABBIX_SERVER),
            "The cluster does not depend on its monitoring server.",
        ),
    ),
)
