"""The test of ports waits while a pair's keeper blocks Corosync, and only then."""

import itertools
import os
import re
import socket
import subprocess
import threading
from pathlib import Path

from tests.patience import HANGS_S
from tests.ports import reserve_port
from tuchanka.manage.apply.planning.bare import KNOCK
from tuchanka.node.pair.firewall import RULES

(BLOCKED_PORTS,) = re.findall(r"^add element (.*) \{\{", RULES, re.MULTILINE)
CLOCK = "BEGIN { my $now = 0; *CORE::GLOBAL::time = sub () { $now++ } }\n"
"""A second passes with each look at the clock, however slow the machine is."""


def knock(folder: Path, way: str, listing: str) -> list[str]:
    """Return the silent ports after a timeout of 2 s; ``listing`` is what nft prints for the keeper's set."""
    nft = folder / "nft"
    nft.write_text(f'#!/bin/sh\n[ "$*" = "list set {BLOCKED_PORTS}" ] && echo "{listing}"\n')
    nft.chmod(0o755)
    environment = {**os.environ, "PATH": f"{folder}:{os.environ['PATH']}"}
    argv = ["perl", "-e", CLOCK + KNOCK, "2", way]
    return subprocess.check_output(argv, env=environment, text=True, timeout=HANGS_S).split()


def test_a_silent_port_is_reported_without_a_block(tmp_path: Path):
    way = f"udp:127.0.0.1:{reserve_port()}"
    assert knock(tmp_path, way, "flags timeout") == [way]


def test_the_time_of_a_block_does_not_count(tmp_path: Path):
    def answer_from_third_knock() -> None:
        for number in itertools.count(1):
            word, caller = listener.recvfrom(9)
            if not word:
                return
            if number >= 3:
                listener.sendto(word, caller)

    with socket.socket(type=socket.SOCK_DGRAM) as listener:
        listener.bind(("127.0.0.1", 0))
        (answerer := threading.Thread(target=answer_from_third_knock, daemon=True)).start()
        silent = knock(tmp_path, f"udp:127.0.0.1:{listener.getsockname()[1]}", "5405 timeout 9s expires 8s")
        listener.sendto(b"", listener.getsockname())
        answerer.join(HANGS_S)
    assert silent == []
