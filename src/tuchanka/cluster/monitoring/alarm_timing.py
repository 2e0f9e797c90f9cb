"""Decides how urgent an alarm is, since when it has been on, and whether it is over. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from tuchanka.cluster.alarms import COUNTED_ALARMS, Judged

OUTAGE_ALARMS = frozenset({"Unread", "NoQuorum", "NoPrimary", "PairWaiting"})
"""A probe that is late on a busy node raises these alarms, which a primary that answers disproves."""
UNREAD_S = 900
AlarmOnsets = Mapping[tuple[str, str], float]
"""The key and the severity of each alarm that is on → when it was first seen so."""


def temper_alarm(judged: Judged, *, has_writes: bool, is_planned: bool) -> Judged:
    """Return the alarm, lowered to a delayed warning if working writes disprove it or planned work explains it."""
    alarm = judged.alarm
    is_disproved = has_writes and alarm.name in OUTAGE_ALARMS
    if is_disproved or (is_planned and alarm.name in {*OUTAGE_ALARMS, "VipAway", "CommitsBlocked", "FencingOff"}):
        return replace(judged, alarm=replace(alarm, severity="warning", seconds=UNREAD_S))
    return judged


def list_ended(keys: Iterable[str], alarms: Sequence[Judged], *, complete: bool) -> list[str]:
    """Return those ``keys`` whose alarms are known to be over.

    That is unknown while another alarm supersedes one, or while a view that is not ``complete`` lacks its metric.
    """
    known = {judged.key: judged for judged in alarms}
    active = {judged.alarm.name for judged in alarms if judged.on}

    def has_ended(key: str) -> bool:
        if key not in known:
            return complete and "Unread" not in active
        if known[key].alarm.name in {"NotReady", "SlotFailing"} and "ChecksLate" in active:
            return False
        may_be_unseen = not complete or "ChecksLate" in active
        if known[key].alarm.name in COUNTED_ALARMS and may_be_unseen:
            return False
        return not known[key].on and active.isdisjoint(known[key].alarm.unless)

    return sorted(filter(has_ended, keys))


def date_alarms(earlier: AlarmOnsets, alarms: Iterable[Judged], now: float) -> AlarmOnsets:
    """Return (key, severity) → onset time for each active alarm: its time in ``earlier``, or else ``now``."""
    keys = ((judged.key, judged.alarm.severity) for judged in alarms if judged.on)
    return {key: earlier.get(key, now) for key in keys}
