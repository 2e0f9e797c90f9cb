"""A command that holds the servers as tuchanka's commands do, and does what its standard input says.

``python -m tests.real.administrator TOPOLOGY [--without-majority]``; each line is answered by ``done``.
"""

# ruff: noqa: T201
import asyncio
import sys
from pathlib import Path

from tuchanka.api.call import Call
from tuchanka.api.opening import lock_servers
from tuchanka.api.running import run
from tuchanka.base.errors import TuchankaError
from tuchanka.cluster.deployment.folder import STAGES, keep_topology
from tuchanka.cluster.deployment.inherited import record_inheritance
from tuchanka.cluster.deployment.record import with_record
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.manage.apply import changes
from tuchanka.manage.install import machines, renewal
from tuchanka.topology.single_server import Inheritance
from tuchanka.ui.cli.context import TerminalFrontend


def obey(lab: Servers, file: Path, verb: str, *words: str) -> None:
    text = file.read_text()
    if verb == "deploy":
        lab.begin_with(text, file.parent, {})
        lab.secrets()
        for machine in lab.topology.machines:
            lab.keep_stages(machine.name, STAGES)
    elif verb == "install":
        for node in lab.nodes(lab.topology.clusters[0]):
            run(node.put(machines.given_secrets(lab, node.name)))
            run(node.run(["sh", "-c", "cd /etc/tuchanka; ! test -e keytabs || base64 -d keytabs > postgres.keytab"]))
    elif verb == "take-over":
        run(lab.machine("pg2").put(machines.all_secrets(lab, "pg2") | with_record({})))
        rules = ("host all all ::1/128 md5", "host all all all ldap ldapserver=ldap ldapbindpasswd=bound")
        record_inheritance(lab.path, {"shop": Inheritance("main", 17, {"app.token": "t0ken", "app.a": "b"}, rules)})
    elif verb == "secrets":
        print(sorted(machines.given_secrets(lab, words[0]).items()), end=" ")
    elif verb == "renew":
        renewal.renew(lab, renewal.Renewable.PASSWORDS)
    elif verb == "change":
        changes.record_outcome(lab.path, changes.begin_change(lab.path, words, text), changes.DONE)
        keep_topology(lab.folder, text, ())
    elif verb == "run":
        run(lab.machine(words[0]).run(words[1:], timeout=600))
    elif verb == "wait":
        run(asyncio.sleep(600))


def main(file: str, *options: str) -> int:
    call = Call(None, Path(file), "apply", "apply", bool(options), ends_process=True)
    call.frontend = TerminalFrontend(yes=False)
    try:
        with lock_servers(call) as lab:
            print("locked", flush=True)
            for line in sys.stdin:
                obey(lab, Path(file), *line.split())
                print("done", flush=True)
    except TuchankaError as error:
        print(error, file=sys.stderr)
        return error.exit_status
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
