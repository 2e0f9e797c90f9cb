"""What a move to another cluster and the way back cost under load: ``sudo .venv/bin/python benchmarks/move.py``.

Two pairs of PostgreSQL 17 with 1 GB of pgbench's tables, in a lab of its own, which is taken away again. pgbench
writes through the VIP, which moves along, 200 transactions a second, and connects again when it has to. Nothing else
should run.
"""

import platform
import tempfile
from pathlib import Path

from pgbench import changed, fill, load_on, seen
from results import record, watch_host

from measure import tuchanka

EXAMPLE = Path(__file__).parents[1] / "tests/asynchronous/two-clusters.toml"
CHANGES = (("postgresql = 15\n", ""), ("[network]", '[machine]\ndata_disk = "8GiB"\n\n[network]'))
VIP = "192.168.97.101"


def main() -> None:
    print(f"{platform.machine()}, {platform.release()}")
    with tempfile.TemporaryDirectory(prefix="tuchanka-benchmark-") as name:
        lab, file = Path(name) / "lab", Path(name) / "topology.toml"
        file.write_text(changed(EXAMPLE.read_text(), CHANGES))
        try:
            tuchanka(lab, "--topology", str(file), "up")
            fill(lab, "old-a", 17)
            with load_on(lab, VIP, 17):
                print(tuchanka(lab, "move", "plan", "shop1", "--to", "shop2"))
                tuchanka(lab, "move", "start", "shop1", "--to", "shop2")
                print(f"cut: {tuchanka(lab, 'move', 'cut', 'shop1', '--take-vip')}")
                print(f"back: {tuchanka(lab, 'move', 'back', 'shop1')}")
            found = seen(lab, "old-a")
            print(found)
            figures = {"write outage": f"{found.longest_gap_s:.2f} s"}
            record("planned work", "benchmarks/move.py", {"`move cut --take-vip` and `move back`, 1 GB": figures})
        finally:
            tuchanka(lab, "destroy", "--yes")


if __name__ == "__main__":
    watch_host()
    main()
