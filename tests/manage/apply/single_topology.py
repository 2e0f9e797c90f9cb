"""Completes the topology that ``adopt`` prints for a single server, as its owner would, with the bed's servers."""

import re

CHOSEN = {
    "WITNESS_ADDRESS": "10.77.0.13",
    "WITNESS": "qw",
    "NODE_ADDRESS": "10.77.0.12",
    "NODE": "pg2",
    "VIP_ADDRESS": "10.77.0.101",
}


def complete_topology(text: str, stack: str = "pacemaker") -> str:
    if stack != "pacemaker":
        text = re.sub(r"^fencing = .*", "", text.replace('"pacemaker"', f'"{stack}"'), flags=re.MULTILINE)
    text = re.sub(r"^# (\[witness\]|[\w.]+ = )", r"\1", text, flags=re.MULTILINE)
    return re.sub("|".join(CHOSEN), lambda found: CHOSEN[found[0]], text)
