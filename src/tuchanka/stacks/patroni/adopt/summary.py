"""Reduces a Patroni configuration to what ``adopt`` needs, without any secret.

On a node this file runs in Patroni's own Python, which may be as old as 3.6, with the PID of a Patroni as its
argument. Patroni itself then reads its files and its environment.
"""

import importlib
import json
import os
import posixpath
import re
import shutil
import sys
from pathlib import Path
from typing import Any

STORES = ("etcd3", "etcd", "consul", "zookeeper", "exhibitor", "kubernetes", "raft")
HOOKS = ("callbacks", "pre_promote", "before_stop")


def list_server_keys(server: Any) -> Any:
    """Return the dotted names in the section ``postgresql``, and those of its parameters that change a recovery."""
    parameters = [*(server.get("parameters") or ()), *(server.get("recovery_conf") or ())]
    recovery = [name for name in parameters if re.match(r"recovery_(min|end|target(?!_timeline))", str(name))]
    methods = server.get("create_replica_methods") or server.get("create_replica_method") or ()  # each has a section
    return [f"postgresql.{key}" for key in (*server, *recovery) if key not in methods]


def summarize(config: Any) -> Any:
    """Return the summary of a configuration."""
    server, api = config.get("postgresql") or {}, config.get("restapi") or {}
    dcs = next((name for name in STORES if config.get(name) is not None), "unknown")
    store = config.get(dcs) or {}
    hosts = store.get("hosts") or store.get("host") or store.get("url") or []
    hosts = hosts.split(",") if isinstance(hosts, str) else hosts
    if dcs == "raft":
        hosts = [store.get("self_addr"), *(store.get("partner_addrs") or ())]
    logs = (config.get("log") or {}).get("dir")
    return {
        "scope": str(config["scope"]),
        "namespace": config.get("namespace", "/service"),
        "name": str(config.get("name") or ""),
        "data": server["data_dir"],
        "config": server.get("config_dir") or server["data_dir"],
        "programs": server.get("bin_dir"),
        "log": logs and posixpath.join(logs, "patroni.log"),
        "api": ("https://" if api.get("certfile") else "http://") + (api.get("connect_address") or api["listen"]),
        "watchdog": (config.get("watchdog") or {}).get("mode", "automatic"),
        "dcs": dcs,
        "hosts": [re.sub(r".*(@|//)", "", host.strip()) for host in hosts if host],
        "tls": {key: store[key] for key in ("protocol", "cacert", "cert", "key") if store.get(key)},
        "hooks": [name for name in HOOKS if server.get(name)],
        "citus": bool(config.get("citus")),
        "keys": [str(key) for key in config.copy()] + list_server_keys(server),
        "listens": {"postgresql": str(server.get("listen") or ""), "restapi": str(api.get("listen") or "")},
    }


def summarize_process(process: Path) -> Any:
    """Return the summary for a running Patroni; ``process`` is its directory in /proc."""

    def words(name: str) -> Any:
        return (process / name).read_text(encoding="utf-8").rstrip("\0").split("\0")

    os.environ.update(word.split("=", 1) for word in words("environ") if "=" in word)
    os.chdir(process / "cwd")
    last = words("cmdline")[-1]
    file = str(Path(last).absolute()) if not re.search(r"(^|bin/)patroni$", last) else ""
    summary = summarize(importlib.import_module("patroni.config").Config(file, validator=None))
    summary["programs"] = summary["programs"] or str(Path(shutil.which("pg_ctl") or "/usr/bin/pg_ctl").parent)
    for key in ("data", "config", "programs", "log"):
        summary[key] = summary[key] and os.path.normpath(Path(summary[key]).absolute())
    return dict(summary, patroni_config=file or None, units=re.findall(r"[^/]+[.]service", words("cgroup")[0])[-1:])


if __name__ == "__main__":
    sys.stdout.write(json.dumps(summarize_process(Path("/proc", sys.argv[1]))) + "\n")
