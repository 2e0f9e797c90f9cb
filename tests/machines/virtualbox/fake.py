"""A VBoxManage that has no virtual machines but keeps their state, and refuses what the real one refuses.

The words of its answers are those of 7.2.22.
"""

import json
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.machines.virtualbox.synopses import Usage, parse

State = dict[str, Any]
STATE = Path(os.environ.get("VBOX_USER_HOME", "/nonexistent")) / "state.json"


class Refused(Exception):
    """An error of VBoxManage, with its exit status 1."""


def say(text: str) -> None:
    sys.stdout.write(f"{text}\n")


def machine(state: State, name: str) -> State:
    if name not in state["vms"]:
        raise Refused(f"Could not find a registered machine named '{name}'")
    found: State = state["vms"][name]
    return found


def mutable(state: State, name: str) -> State:
    found = machine(state, name)
    if found["state"] != "poweroff":
        raise Refused("The machine is not mutable (state is Running)")
    return found


def createvm(state: State, words: list[str], options: dict[str, str]) -> None:
    del words
    add(state, options["--name"])


def add(state: State, name: str, base: str = "") -> None:
    if name in state["vms"]:
        raise Refused(f"Machine settings file for '{name}' already exists")
    state["vms"][name] = {"state": "poweroff", "snapshots": [], "disks": {}, "settings": {}, "base": base}


def modifyvm(state: State, words: list[str], options: dict[str, str]) -> None:
    settings = mutable(state, words[0])["settings"]
    for name, value in options.items():
        if name != "--nat-pf2":
            settings[name] = value
        elif value.startswith("delete "):
            if "Forwarding(0)" not in settings:
                raise Refused("code NS_ERROR_INVALID_ARG")
            del settings["Forwarding(0)"]
        else:
            settings["Forwarding(0)"] = value


def clonevm(state: State, words: list[str], options: dict[str, str]) -> None:
    base = machine(state, words[0])
    if options["--snapshot"] not in base["snapshots"]:
        raise Refused(f"Could not find a snapshot named '{options['--snapshot']}'")
    add(state, options["--name"], words[0])
    state["vms"][options["--name"]]["disks"] = dict(base["disks"])


def unregistervm(state: State, words: list[str], options: dict[str, str]) -> None:
    mutable(state, words[0])
    clones = [name for name, one in state["vms"].items() if one["base"] == words[0]]
    if clones and "--delete" in options:
        raise Refused(f"Cannot close medium because it has {len(clones)} child media")
    del state["vms"][words[0]]


def snapshot(state: State, words: list[str], options: dict[str, str]) -> None:
    name, verb, *rest = words
    found = machine(state, name)
    taken: list[str] = found["snapshots"]
    if verb == "list":
        if not taken:
            raise Refused("This machine does not have any snapshots")
        for depth, one in enumerate(taken):
            say(f'SnapshotName{"-1" * depth}="{one}"')
        say(f'CurrentSnapshotName="{found["current"]}"')
    elif verb == "take":
        taken.append(rest[0])
        found["current"] = rest[0]
    elif rest[0] not in taken:
        raise Refused(f"Could not find a snapshot named '{rest[0]}'")
    elif verb == "restore":
        mutable(state, name)["current"] = rest[0]
    elif verb == "delete":
        taken.remove(rest[0])
    del options


def controlvm(state: State, words: list[str], options: dict[str, str]) -> None:
    name, verb, *rest = words
    found = machine(state, name)
    if found["state"] == "poweroff":
        raise Refused(f"Machine '{name}' is not currently running.")
    wanted = {"poweroff": "poweroff", "pause": "paused", "resume": "running", "reset": "running"}.get(verb)
    if verb == "resume" and found["state"] != "paused":
        raise Refused("Cannot resume the machine as it is not paused (machine state: Running)")
    if verb == "setlinkstate1":
        found["settings"]["--cable-connected1"] = rest[0]
    elif wanted is None:
        raise Refused(f"the fake has no {verb}")
    else:
        found["state"] = wanted
    del options


def startvm(state: State, words: list[str], options: dict[str, str]) -> None:
    found = machine(state, words[0])
    if found["state"] != "poweroff":
        raise Refused(f"The machine '{words[0]}' is already locked by a session (or being locked or unlocked)")
    if options != {"--type": "headless"}:
        raise Refused("Unable to open a window")
    found["state"] = "running"


def showvminfo(state: State, words: list[str], options: dict[str, str]) -> None:
    found = machine(state, words[0])
    assert "--machinereadable" in options
    say(f'name="{words[0]}"\nVMState="{found["state"]}"\nmemory=1024')
    for name, value in found["settings"].items():
        say(f'{name.strip("-")}="{value}"')


def storagectl(state: State, words: list[str], options: dict[str, str]) -> None:
    mutable(state, words[0])["settings"]["ports"] = options["--portcount"]


def storageattach(state: State, words: list[str], options: dict[str, str]) -> None:
    if not Path(options["--medium"]).exists():
        raise Refused(f"Could not find file for the medium '{options['--medium']}' (VERR_FILE_NOT_FOUND)")
    mutable(state, words[0])["disks"][options["--port"]] = options["--medium"]


def convertfromraw(state: State, words: list[str], options: dict[str, str]) -> None:
    del state, options
    if Path(words[1]).exists():
        raise Refused(f'Cannot create the disk image "{words[1]}": VERR_ALREADY_EXISTS')
    if Path(words[0]).stat().st_size < 1 << 20:
        raise Refused(f'Cannot create the disk image "{words[1]}": VERR_VD_INVALID_SIZE')
    Path(words[1]).write_bytes(Path(words[0]).read_bytes())


def hostonlyif(state: State, words: list[str], options: dict[str, str]) -> None:
    adapters = state["adapters"]
    if words == ["create"]:
        name = f"vboxnet{len(adapters)}"
        adapters[name] = "192.168.56.1"
        say(f"0%...100%\nInterface '{name}' was successfully created")
    elif words[1] not in adapters:
        raise Refused(f"The host network interface named '{words[1]}' could not be found")
    elif words[0] == "remove":
        del adapters[words[1]]
    else:
        adapters[words[1]] = options["--ip"]


def list_(state: State, words: list[str], options: dict[str, str]) -> None:
    if words == ["vms"]:
        say("".join(f'"{name}" {{1a8c9ec9-17ad-407f-b49b-dd2228e870ae}}\n' for name in state["vms"]))
    else:
        assert "--long" in options
        for name, address in state["adapters"].items():
            say(f"Name:            {name}\nDHCP:            Disabled\nIPAddress:       {address}\n")


COMMANDS: dict[str, Callable[[State, list[str], dict[str, str]], None]] = {
    function.__name__.strip("_"): function
    for function in (
        *(createvm, modifyvm, clonevm, unregistervm, snapshot, controlvm, startvm, showvminfo),
        *(storagectl, storageattach, convertfromraw, hostonlyif, list_),
    )
}


def main(arguments: list[str]) -> int:
    state = json.loads(STATE.read_text()) if STATE.exists() else {"vms": {}, "adapters": {}}
    command, *rest = arguments[1:] if arguments[0] == "-q" else arguments
    try:
        COMMANDS[command](state, *parse(command, rest))
    except (Usage, Refused) as error:
        sys.stderr.write(f"VBoxManage: error: {error}\n")
        return 2 if isinstance(error, Usage) else 1
    STATE.write_text(json.dumps(state))
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
