"""Until 0.4.0, a receiver could ask for single messages about events and alarms, which incidents now report."""

import tomllib

lazy from tuchanka.topology.edit import set_key

SINGLE_MESSAGES = frozenset(
    {"promoted", "running-alone", "synchronous", "rejoined", "needs-administrator", "alarm", "alarm-cleared", "alive"}
)


def replace_single_messages(text: str) -> str:
    """Return the topology with the former per-event subscriptions of its notification receivers set to "incident"."""
    for name, receiver in tomllib.loads(text).get("notify", {}).get("receivers", {}).items():
        events = receiver.get("events", [])
        if not SINGLE_MESSAGES.isdisjoint(events):
            replaced = dict.fromkeys("incident" if event in SINGLE_MESSAGES else event for event in events)
            text = set_key(text, ("notify", "receivers", name, "events"), [*replaced])
    return text
