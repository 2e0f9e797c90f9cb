"""Prints what a version of tuchanka stores, as JSON: a lab's state, the state of servers, and a recorded run.

Run it in a checkout of that version, as ``PYTHONPATH=src:. python capture.py > COMMIT.json``. It calls that version's
own writers, which it finds by their names, and needs no machines.
"""

import dataclasses
import importlib
import inspect
import json
import os
import re
import tempfile
import types
import typing
from pathlib import Path

STAGES = ("create", "install", "setup")


def find(name: str, signature: str = "", root: str = "src") -> typing.Any:
    """Return this version's function or class of that name; ``None`` if it has none."""
    pattern = re.compile(rf"(?m)^(def|class) {name}(?!\w){re.escape(signature)}")
    for file in sorted(Path(root).rglob("*.py")):
        if pattern.search(file.read_text()):
            return getattr(importlib.import_module(".".join(file.with_suffix("").parts).removeprefix("src.")), name)
    return None


def read_example(name: str) -> str:
    file = Path("examples", name)
    file = file if file.exists() else next(Path("src").rglob("default.toml"))
    lines = (line.partition(" #")[0].rstrip() for line in file.read_text().splitlines())
    return "".join(f"{line}\n" for line in lines if line and not line.startswith("#"))


def capture_state(path: Path, text: str) -> dict[str, str]:
    """Return the files of a deployment that was set up with this topology."""
    topology = find("parse", "(text: str, source: str")(text, "my.toml")
    folder, timeouts = (find("StateFolder") or find("LabFolder"))(path), find("profile_timeouts")
    arguments = (text, getattr(topology, "provider", ""), Path("/home/dba"), timeouts and timeouts(topology))
    if hasattr(folder, "create"):
        folder.create(*arguments[:3], {topology.profile: arguments[3]})
    else:
        folder.found(*arguments[: len(inspect.signature(folder.found).parameters)])
    stages = {machine.name: STAGES if machine != topology.witness else STAGES[:2] for machine in topology.machines}
    if hasattr(folder, "record_stages"):
        for machine, names in stages.items():
            folder.record_stages(machine, names)
    elif hasattr(folder, "record_file"):
        (find("write_stages") or find("write", "(file: Path, record"))(folder.record_file, stages)
    else:
        for machine, names in stages.items():
            for number, name in enumerate(names, 1):
                (layer := path / "machines" / machine / "layers" / f"{number:04d}-{name}").mkdir(parents=True)
                (layer / "root.img").touch()
    if stamp := find("stamp_folder"):
        stamp(path)
    if keep := find("keep_topology"):
        keep(folder, text, ["setup"])
    if getattr(topology, "provider", "") == "servers":
        write_records_of_servers(path, topology, text)
    return {str(file.relative_to(path)): file.read_text() for file in sorted(path.rglob("*")) if file.is_file()}


def write_records_of_servers(path: Path, topology: typing.Any, text: str) -> None:
    """Write the records of an ``apply`` that has not finished."""
    if hasattr(topology, "derived_settings"):
        topology = dataclasses.replace(topology, derived_settings={"shop": {"max_slot_wal_keep_size": "512MB"}})
    for name in ("record_sizes", "record_family", "record_ids"):
        if write := find(name):
            write(path, topology)
    if record_begun := find("record_begun"):
        record_begun(path, text, topology)
    (find("begin_change") or find("begin", "(folder: Path, what"))(path, ["a change"], text)
    (find("record_retired_machine") or find("keep_retired"))(path, "pg3", text)


def make_value(kind: typing.Any) -> typing.Any:
    """Return the simplest value of a type."""
    origin = typing.get_origin(kind) or kind
    if origin is typing.Literal:
        return typing.get_args(kind)[0]
    if origin in (types.UnionType, typing.Union):
        return make_value(typing.get_args(kind)[0])
    return origin()


def capture_history() -> str:
    """Return the tests' forged trial with two events of each kind at most, and an event of every other kind."""
    events = find("power_loss", "() -> list[Event]", "tests")()
    to_json = find("to_json", "(event: Event")
    for kind in importlib.import_module(to_json.__module__).KINDS.values():
        hints = typing.get_type_hints(kind)
        required = [field for field in dataclasses.fields(kind) if field.default is field.default_factory]
        examples = [event for event in events if type(event) is kind]
        events = [event for event in events if event not in examples[2:]]
        if not examples:
            events.append(kind(**{field.name: make_value(hints[field.name]) for field in required} | {"t": 200.0}))
    return "".join(f"{to_json(event)}\n" for event in events)


if __name__ == "__main__":
    os.environ["SUDO_USER"] = "dba"
    with tempfile.TemporaryDirectory() as scratch:
        stored = {"lab": capture_state(Path(scratch, "lab"), read_example("pair.toml"))}
        if Path("examples/servers.toml").exists():
            stored["servers"] = capture_state(Path(scratch, "servers"), read_example("servers.toml"))
    stored["run"] = {"history.jsonl": capture_history(), "topology.toml": read_example("stock.toml")}
    print(json.dumps(stored, indent=1))  # noqa: T201
