"""The steps that add what earlier versions did not record in a state folder, or recorded in another shape."""

import os
import tomllib

from tuchanka.cluster.state_store.marker import FIRST_PROVIDER
from tuchanka.machines.providers import layers
from tuchanka.migrations.state import State
from tuchanka.postgres.sizing import MB, SLOT_BOUND

TIMEOUT_KEYS = (
    *("token_ms", "consensus_ms", "qdevice_timeout_ms", "qdevice_sync_timeout_ms"),
    *("watchdog_s", "stonith_watchdog_timeout_ms"),
)
UNRECORDED_PROFILES = {
    "fast": (400, 480, 600, 800, 3, 4300),
    "steady": (3000, 3600, 2000, 4000, 5, 10000),
    "cautious": (5000, 6000, 5000, 10000, 15, 30000),
}
"""The values of ``TIMEOUT_KEYS`` in the last version that did not record its profile."""
FIRST_PROFILES = UNRECORDED_PROFILES | {"fast": (400, 480, 1000, 1510, 3, 5010)}
"""The same in the first version, which did not record the provider either."""


def complete_marker(state: State) -> None:
    """Add to an old lab.json the machine provider, and the cluster's timeouts under the name of their profile."""
    profile = tomllib.loads(state.read_text("topology.toml") or "").get("profile", "steady")
    marker = state.read_json("lab.json")
    if "profile" not in marker:
        profiles = UNRECORDED_PROFILES if "provider" in marker else FIRST_PROFILES
        marker["profile"] = dict(zip(TIMEOUT_KEYS, profiles.get(profile, ()), strict=False))
    marker.setdefault("profiles", {profile: marker.pop("profile") or {}})
    marker.setdefault("provider", FIRST_PROVIDER)
    state.write_json("lab.json", marker)


def infer_stages(state: State) -> None:
    """Write a missing stages.json: each lab machine's completed setup stages, from the names of its snapshots."""
    machines = state.path / "machines"
    if "stages.json" in state.files or not os.access(machines, os.R_OK):
        return
    stages = {}
    for machine in machines.iterdir():
        snapshots = layers.names(machine) if os.access(machine, os.R_OK | os.X_OK) else ()
        stages[machine.name] = [stage for stage in ("create", "install", "setup") if stage in snapshots]
    state.write_json("stages.json", stages)


def convert_disk_sizes(state: State) -> None:
    """Replace the size of an instance's WAL disk, as recorded before 0.1.1, by the setting that followed from it."""
    sizes = state.read_json("disks.json") if "disks.json" in state.files else {}
    for instance, size in sizes.items():
        if isinstance(size, int):
            sizes[instance] = {SLOT_BOUND: f"{size // (2 * MB)}MB"}
            state.write_json("disks.json", sizes)
