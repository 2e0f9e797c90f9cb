"""Who fenced whom, how and how long it took, from lines as Pacemaker 3.0.0 and the agents write them."""

import subprocess

import pytest

from tuchanka.node.events.rules import join_messages
from tuchanka.stacks.pacemaker.observe.event_rules import FENCINGS
from tuchanka.stacks.pacemaker.observe.evidence import LINE, recent_fencings

T = 1764204
F, E = "b pacemaker-fenced[298]:  notice:", "b pacemaker-fenced[298]:  error:"
A, C = "b fence_ipmilan_at_once[9]:", "pacemaker-controld.302"
BY_DEVICE = f"""\
{T}517.703393 {F} Requesting peer fencing (reboot) targeting a
{T}517.710776 {F} Requesting that b perform 'reboot' action targeting a using fence-a
{T}518.663454 b fence_ipmilan_at_once[1315]: fencing: a is off: its device said so after 0.70 s
{T}518.671750 {F} Operation 'reboot' [1306] targeting a using fence-a returned 0
{T}518.681215 {F} Operation 'reboot' targeting a by b for {C}@b: OK (Done)
"""
BY_WATCHDOG = f"""\
{T}617.000000 {F} Requesting peer fencing (reboot) targeting a
{T}617.100000 {F} Waiting 5s for a to self-fence (reboot) for client pacemaker-controld.302
{T}622.110000 {F} Self-fencing (reboot) by a for pacemaker-controld.302 assumed complete
"""
AT_ONCE = f"""\
{T}717.000000 {F} Requesting peer fencing (reboot) targeting a
{T}722.010000 {A} fencing: a is taken for reset by its watchdog 5.01 s after the request; its device: none
{T}722.020000 {F} Operation 'reboot' [9] targeting a using fence-a returned 0
{T}722.030000 {F} Operation 'reboot' targeting a by b for {C}@b: OK (Done)
"""
FAILED = f"""\
{T}817.000000 {F} Requesting peer fencing (off) targeting a
{T}818.000000 {E} Operation 'off' [9] targeting a using fence-a returned 1
{T}819.000000 {E} Operation 'off' targeting a by unknown node for stonith_admin.7@b: Error occurred (No fence device)
"""
# A node that is to be fenced at its own wish asks another.
FORWARDED = f"""\
{T}917.136311 {F} Requesting peer fencing (reboot) targeting a
{T}917.136355 {F} Waiting 4.300s for a to self-fence (reboot) for client pacemaker-fenced.340
{T}921.436311 {F} Self-fencing (reboot) by a for pacemaker-fenced.340 assumed complete
{T}921.437824 {F} Operation 'reboot' targeting a by b for pacemaker-fenced.340@b: OK (Done)
{T}921.438358 {F} Operation 'reboot' targeting a by b for {C}@b (merged): OK (Done)
"""
FORWARDS = f"""\
{T}917.134605 a pacemaker-fenced[178]:  notice: Client {C} wants to fence (reboot) a using any device
{T}917.135564 a pacemaker-fenced[178]:  notice: Forwarding self-fencing request to b
{T}917.165633 a pacemaker-fenced[178]:  emerg: Signaling sbd[132] to panic the system: Watchdog self-fencing required
"""
# Nobody else is there, and nobody says that it has ended.
ALONE = f"""\
{T}717.000000 a pacemaker-fenced[178]:  notice: Client {C} wants to fence (reboot) a using any device
{T}717.100000 a pacemaker-fenced[178]:  warning: Will handle own fencing because no peer can
{T}717.200000 a pacemaker-fenced[178]:  notice: Requesting peer fencing (reboot) targeting a
"""
PANICS = f"{T}717.500000 a pacemaker-fenced[178]:  emerg: Signaling sbd[132] to panic the system: Watchdog\n"
RESTARTED = f"{T}777.500000 a pacemaker-fenced[178]:  notice: Starting Pacemaker fencer\n"


@pytest.mark.parametrize(
    ("text", "how", "seconds", "well"),
    [
        (BY_DEVICE, "fence-a", 0.978, True),
        (BY_WATCHDOG, "its own watchdog", 5.11, True),
        (AT_ONCE, "its own watchdog", 5.03, True),
        (FAILED, "", 2.0, False),
    ],
)
def test_one_is_told_with_its_way_and_its_time(text: str, how: str, seconds: float, well: bool):
    (one,) = recent_fencings([text])
    assert (one.target, one.how, one.well) == ("a", how, well)
    assert one.seconds == pytest.approx(seconds, abs=0.001)


@pytest.mark.parametrize(
    ("text", "by", "client"),
    [
        (BY_DEVICE, "b", "pacemaker-controld"),
        (BY_WATCHDOG, "b", "pacemaker-controld"),
        (FAILED, "b", "stonith_admin"),
    ],
)
def test_who_was_asked_and_who_wanted_it_are_told(text: str, by: str, client: str):
    (one,) = recent_fencings([text])
    assert (one.by, one.client) == (by, client)


@pytest.mark.parametrize(
    ("result", "well"),
    [
        ("OK", True),  # 2.1.2 and older
        ("OK (complete)", True),  # to 2.1.9
        ("OK (Done)", True),
        ("Error occurred (complete)", False),
        ("Error occurred (Done)", False),
        ("Error occurred (Timed out: Peer did not return fence result within timeout)", False),
        ("OK (Timed out)", False),
        ("Requested item has expired (Invalid: Initiated by earlier fencer process and presumed failed)", False),
    ],
)
def test_the_result_is_the_agent_s_and_not_whether_it_ran(result: str, well: bool):
    (one,) = recent_fencings([BY_DEVICE.replace("OK (Done)", result)])
    assert (one.ended is None, one.well) == (False, well)


def test_a_result_that_arrives_too_late_ends_no_other_fencing():
    late = f"{T}518.7 {F} Operation 'reboot' targeting a by b for {C}@b: Result arrived too late\n"
    asked = BY_DEVICE.splitlines()[0]
    (one,) = recent_fencings([f"{asked}\n{late}"])
    assert one.ended is None


def test_who_wanted_one_that_another_node_was_asked_for_is_told_by_the_node_itself():
    (alone,) = recent_fencings([FORWARDED])
    assert (alone.by, alone.client, alone.seconds) == ("b", "", pytest.approx(4.3))
    (one,) = recent_fencings([FORWARDED, FORWARDS])
    assert (one.by, one.client, one.seconds) == ("b", "pacemaker-controld", pytest.approx(4.3))


@pytest.mark.parametrize(("more", "seconds"), [(PANICS, 0.3), (PANICS + RESTARTED, 0.3), (RESTARTED, 60.3)])
def test_a_node_that_reset_itself_is_no_longer_under_way(more: str, seconds: float):
    assert recent_fencings([ALONE])[0].ended is None
    (one,) = recent_fencings([ALONE + more])
    assert (one.itself, one.well, one.how, one.client) == (True, True, "its own watchdog", "pacemaker-controld")
    assert one.seconds == pytest.approx(seconds)


def test_one_whose_fencer_is_gone_has_failed():
    restarted = RESTARTED.replace(" a ", " b ")
    (one,) = recent_fencings([BY_WATCHDOG.splitlines()[0] + "\n" + restarted])
    assert (one.itself, one.well, one.ended is None) == (False, False, False)


def test_one_that_goes_on_has_no_end():
    (one,) = recent_fencings([BY_DEVICE.splitlines()[0]])
    assert (one.ended, one.seconds, one.well, one.by) == (None, None, False, "b")


def test_what_other_nodes_repeat_is_nothing_new():
    end = BY_DEVICE.splitlines()[-1].replace(" b pacemaker", " c pacemaker")
    assert recent_fencings([BY_DEVICE, end]) == recent_fencings([BY_DEVICE])


def test_the_last_are_shown_in_their_order():
    found = recent_fencings([FAILED, AT_ONCE, BY_WATCHDOG, BY_DEVICE])
    assert [one.how for one in found] == ["its own watchdog", "its own watchdog", ""]


def test_lines_of_something_else_say_nothing():
    assert recent_fencings(["", "nonsense", "-- No entries --", "1764204517.7 b sshd[1]: targeting a"]) == ()


@pytest.mark.parametrize("text", [BY_DEVICE, BY_WATCHDOG, AT_ONCE, FAILED, FORWARDED + FORWARDS, ALONE + PANICS])
def test_the_search_of_the_journal_keeps_every_line_that_counts(text: str):
    def is_kept(line: str) -> bool:
        message = LINE.sub(r"\g<message>", line).encode()
        return subprocess.run(["grep", "-qP", join_messages(FENCINGS)], input=message, check=False).returncode == 0

    assert recent_fencings(filter(is_kept, text.splitlines())) == recent_fencings([text])
