"""Edits the topologies of the three clusters made by hand as their owners would, to get tuchanka's timeouts."""

import re

TIMING = {
    "pair": "token_ms = 2000\nconsensus_ms = 2400\nsbd_servant_s = 3\nstonith_watchdog_timeout_ms = 5800\n",
    "trio": "device_timeout_s = 60\ndevice_monitor_s = 60\nqdevice_timeout_ms = 3000\n",
}
TIGHT = {"ttl": 20, "loop_wait": 2, "retry_timeout": 5}


def with_our_timeouts(cluster: str, text: str) -> str:
    if cluster == "pat":
        for key, value in TIGHT.items():
            text = re.sub(rf"(?m)^{key} = \d+", f"{key} = {value}", text)
        return f"managed = true\n{text}"
    text = re.sub(r"(?m)^\[(helpers|timing)\]\n(.+\n)+", "", text)
    return f"managed = true\n{text}\n[timing]\n{TIMING[cluster]}"
