"""The files and programs of an imitated node; a text that begins with ``#!`` is a program."""

import json
import os
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from xml.etree.ElementTree import Element

from tests.manage.adopt.imitation.case import Case
from tuchanka.stacks.pacemaker.adopt.corosync import read_corosync

PROGRAMS = Path(__file__).with_name("programs")
UID = 26
PATRONI_CONFIG = "/etc/patroni/patroni.yml"
NO_SUCH_PARAMETER = """echo 'FATAL:  unrecognized configuration parameter "shared_memory_size"' >&2; exit 1"""


def printing(text: str) -> str:
    return f"#!/bin/sh\ncat <<'END'\n{text.rstrip()}\nEND\n"


def files_of(case: Case, node: str) -> dict[str, str]:
    user = case.postgres["user"]
    active = ["patroni"] if case.is_patroni else ["corosync", "pacemaker", *["sbd"] * ("sbd" in case.keys)]
    addresses = f"2: eth0 inet {case.address(node)}/24 scope global eth0"
    files = {
        "/etc/passwd": f"root:x:0:0::/root:/bin/sh\n{user}:x:{UID}:{UID}::/var/lib/pgsql:/bin/sh\n",
        "/etc/group": f"root:x:0:\n{user}:x:{UID}:\n",
        "/etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files\n",
        "/etc/hosts": "".join(f"{case.address(name)} {name}\n" for name in case.nodes),
        "/usr/local/bin/ip": '#!/bin/sh\ncase "$*" in\n*get*203.0.113.*) echo "$4 via 192.0.2.1";;\n*get*) ;;\n'
        f"*) echo {addresses};;\nesac\n",
        "/usr/local/bin/systemctl": (PROGRAMS / "systemctl").read_text(),
        "/usr/local/bin/journalctl": "#!/bin/sh\nexit 1\n",
        "/mock/active": "\n".join((*active, *case.get("active", ()), "")),
        "/mock/enabled": "\n".join((*case.get("enabled", ()), "")),
    }
    files |= {f"/etc/systemd/system/multi-user.target.wants/{unit}.service": "" for unit in case.get("enabled", ())}
    files |= _of_postgres(case, node) if node in case.copies else {}
    files |= _of_patroni(case, node) if case.is_patroni else _of_pacemaker(case)
    own: dict[str, str] = case.get("files", {})
    return files | own


def _of_postgres(case: Case, node: str) -> dict[str, str]:
    server = case.postgres
    data, programs, port, version = (server[key] for key in ("data", "programs", "port", "version"))
    sockets = os.path.normpath(Path(data, server["socket"]))
    memory = NO_SUCH_PARAMETER if version < 15 else "echo 148"
    answers = {"answers": _answers(case, node), "socket": sockets, "password": server["password"]}
    return {
        f"{data}/PG_VERSION": f"{version}\n",
        f"{data}/global/pg_control": "",
        f"{data}/pg_wal/000000010000000000000005": "",
        f"{data}/postmaster.pid": f"1\n{data}\n1700000000\n{port}\n{server['socket']}\n*\n 1 1\nready\n",
        f"{data}/postmaster.opts": f'{programs}/postgres "-D" "{data}"\n',
        f"{sockets}/.s.PGSQL.{port}": "",
        f"{programs}/psql": (PROGRAMS / "psql").read_text(),
        f"{programs}/pg_ctl": printing(f"pg_ctl (PostgreSQL) {version}.4"),
        f"{programs}/postgres": f'#!/bin/sh\ncase "$*" in *shared_memory_size*) {memory};; *) echo 100;; esac\n',
        "/mock/postgres.json": json.dumps(answers),
    } | ({} if node in server["primaries"] else {f"{data}/standby.signal": ""})


def _answers(case: Case, node: str) -> list[dict[str, Any]]:
    server = case.postgres
    leads = node in server["primaries"]
    names = server["standby_names"] if leads else ""
    standbys = [case.member(name) for name, source in server["follows"].items() if source == node]
    awaited = [name for name in standbys if name in names][:1]
    values = {"archive_mode": "off", "synchronous_standby_names": names, "timezone": "UTC"}
    values |= {"wal_receiver_timeout": "60000", "wal_retrieve_retry_interval": "5000", "wal_sender_timeout": "60000"}
    streams = None if leads else "streaming"
    seen = {"state": "streaming", "late": None, "lag": 0 if leads else None}
    survey = {"primary": leads, "standbys": standbys, "locale": "en_US.UTF-8", "values": values}
    copy = {"in_recovery": not leads, "timeline": 1, "receives": streams, "lsn": "0/5000000", "waiting": 0}
    copy["standbys"] = {name: seen | {"sync_state": "sync" if name in awaited else "async"} for name in standbys}
    facts = {"version": server["version"] * 10000, "in_recovery": not leads, "streams": streams, "settings": {}}
    facts |= {"sync_names": names, "sync_standbys": len(awaited), "pending": [], "holders": [], "slots": []}
    return [
        survey | {"settings": {"listen_addresses": "*", "hot_standby_feedback": "on"}},
        copy,
        facts | {"durability": []},
        {"wrong": [], "listens": "*", "missing": [], "durability_in_files": []},
    ]


def _of_patroni(case: Case, node: str) -> dict[str, str]:
    listed = "".join(
        f"{n}a, started, e{n}, http://{at}:2380, http://{at}:2379, false\n" for n, at in enumerate(case.etcd)
    )
    states = [
        {"Endpoint": f"http://{at}:2379", "Status": {"header": {"member_id": number}, "leader": 1}}
        for number, at in enumerate(case.etcd, 1)
    ]
    needs_certificate = "cert" in case.keys["patroni"].get("etcd3", {})
    return {
        PATRONI_CONFIG: json.dumps(case.patroni_config(node)),
        "/usr/bin/patroni": "#!/usr/bin/python3\nimport time\ntime.sleep(3600)\n",
        "/usr/bin/etcdctl": "#!/bin/sh\n"
        + 'case "$*" in *--cert*) ;; *) exit 1;; esac\n' * needs_certificate
        + f'case "$*" in\n*"member list"*) printf %s {shlex.quote(listed)};;\n'
        f'*"endpoint status"*) echo {shlex.quote(json.dumps(states))};;\nesac\n',
    }


def patroni_members(case: Case) -> list[dict[str, Any]]:
    def role(node: str) -> dict[str, Any]:
        if node == case.nodes[0]:
            return {"role": "leader", "state": "running"}
        is_awaited = node in case.postgres["standby_names"]
        return {"role": "sync_standby" if is_awaited else "replica", "state": "streaming", "lag": 0}

    return [
        {"name": case.member(node), "host": case.address(node), "port": 5432}
        | {"api_url": f"http://{case.address(node)}:8008/patroni"}
        | role(node)
        | case.get("members", {}).get(node, {})
        for node in case.copies
    ]


def _of_pacemaker(case: Case) -> dict[str, str]:
    votes = len(case.nodes) + ("witness" in case.keys)
    flags = "A,V,NMW " * ("witness" in case.keys)
    quorum = (
        f"Quorate: Yes\nExpected votes: {votes}\nTotal votes: {votes}\n"
        f"Quorum: {1 if votes == 2 else votes // 2 + 1}\n"
        + "".join(f"  {number}  1  {flags}{node}\n" for number, node in enumerate(case.nodes, 1))
        + "  0  1  Qdevice\n" * bool(flags)
    )
    keys = {**read_corosync(case.corosync).keys}
    keys |= {f"runtime.members.{number}.status": "joined" for number, _ in enumerate(case.nodes, 1)}
    return {
        "/etc/corosync/corosync.conf": case.corosync,
        "/var/lib/pacemaker/cib/cib.xml": case.cib,
        "/run/corosync.pid": "1\n",
        "/usr/sbin/cibadmin": """#!/bin/sh\ncase "$*" in *configuration*) sed '1d;$d';; *) cat;; esac """
        "< /var/lib/pacemaker/cib/cib.xml\n",
        "/usr/sbin/corosync-cmapctl": printing("".join(f"{key} (str) = {value}\n" for key, value in keys.items())),
        "/usr/sbin/corosync-quorumtool": printing(quorum),
        "/usr/sbin/crm_mon": printing(_crm_mon(case)),
    } | ({"/etc/sysconfig/sbd": case.keys["sbd"]} if "sbd" in case.keys else {})


def _place_resources(case: Case) -> Iterator[tuple[Element, str, str]]:
    """Yield each primitive with its role and node."""
    for top in case.configuration.iterfind("resources/*"):
        for primitive in top.iter("primitive"):
            chosen = case.get("runs", {}).get(primitive.get("id"), case.nodes[0])
            if top.tag == "master" or top.find("meta_attributes/nvpair[@name='promotable']") is not None:
                yield from (
                    (primitive, "Unpromoted" if n else "Promoted", node) for n, node in enumerate(case.copies)
                )
            elif top.tag == "clone":
                yield from ((primitive, "Started", node) for node in case.nodes)
            elif chosen:
                yield primitive, "Started", chosen


def _crm_mon(case: Case) -> str:
    placed = [(primitive.get("id"), role, node) for primitive, role, node in _place_resources(case)]
    fencing = "stonith-enabled=false" not in case.get("properties", "")
    return (
        f'<pacemaker-result><summary><current_dc present="true" name="{case.nodes[0]}" with_quorum="true"/>'
        f'<cluster_options stonith-enabled="{str(fencing).lower()}"/></summary><nodes>'
        + "".join(f'<node name="{node}" online="true"/>' for node in case.nodes)
        + "</nodes><resources>"
        + "".join(f'<resource id="{name}" role="{role}"><node name="{at}"/></resource>' for name, role, at in placed)
        + "</resources><node_attributes>"
        + "".join(
            f'<node name="{at}"><attribute name="master-{name}" value="{1000 + (role == "Promoted")}"/></node>'
            for name, role, at in placed
            if role != "Started"
        )
        + "</node_attributes></pacemaker-result>"
    )
