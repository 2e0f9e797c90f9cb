"""Runs proxy-watch with its files below the directory that is the argument."""

import sys
from dataclasses import dataclass

from tuchanka.node.proxy import control, haproxy
from tuchanka.node.proxy.names import ProxyNames


@dataclass
class MovedNames:
    instance: str
    root: str

    def find_config(self, name: str) -> str:
        return self.root + ProxyNames(self.instance).find_config(name)

    def __getattr__(self, name: str) -> str:
        value = getattr(ProxyNames(self.instance), name)
        return value if name in {"drain_table", "bypass_table", "attribute"} else self.root + value


if __name__ == "__main__":
    haproxy.ANSWER_S = 60.0  # no test freezes HAProxy, but a busy machine may
    names = MovedNames("shop", sys.argv[1])
    settings = control.read_settings(names)
    control.watch_haproxy(names, settings, control.open_console(names, settings.port))
