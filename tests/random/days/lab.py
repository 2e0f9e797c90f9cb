"""The site of bad days in a real lab, which each day leaves healthy for the next day."""

import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.random.days.site import Site, render_pair, wait_briefly
from tests.random.plain.versions import IN_IMAGE
from tests.real.lab import INSTANCE, NODES, VIPS, wait_for
from tests.real.pairs import ARCHIVE, start_pair
from tuchanka.cluster.contract.blueprint import watchdog_s
from tuchanka.machines.base import Machine
from tuchanka.machines.providers import registry
from tuchanka.node.common.files import CLEAR, REPORT, STANDALONE
from tuchanka.topology.load import parse

TOPOLOGY = ARCHIVE + render_pair(IN_IMAGE)
IS_RESTING = f"""grep -qsE '"needs_administrator": true|"state": "(paused|awaiting-[pa])' {REPORT}"""


class LabSite(Site):
    is_reused = True

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, parse(TOPOLOGY, "lab"))
        self.provider = registry.make(folder, self.topology, watchdog_s=watchdog_s(self.topology))
        self.lines: list[str] = []
        self.began = time.time()

    def machine(self, name: str) -> Machine:
        return self.provider.machine(name)

    def record(self, text: str) -> None:
        self.lines.append(f"{time.strftime('%T')} {text.rstrip()}")

    def read_log(self) -> str:
        journals = (self.attempt(name, "journalctl", f"--since=@{self.began:.0f}") for name in self.copies)
        return "\n".join(filter(None, [*journals, *self.lines]))

    def switch_archive(self, *, is_on: bool) -> None:
        self.run("witness", f"systemctl {'start' if is_on else 'stop'} archive-repository")

    def has_clients(self, node: str) -> bool:
        return self.holds(
            node, f"ip -o address show to {VIPS[INSTANCE]} | grep -q . || systemctl is-active '{STANDALONE}'"
        )

    def settle(self) -> None:
        def has_settled() -> bool:
            return bool(self.find_primary()) or not any(self.holds(node, "pgrep -x pacemakerd") for node in NODES)

        wait_briefly(has_settled, 20, 1)

    def pass_time(self) -> None:
        def is_resting() -> bool:
            primary = self.find_primary()
            working = {primary, *self.list_followers(primary)} if primary else set()
            return all(node in working or self.holds(node, IS_RESTING) for node in self.list_running())

        self.run_archive_keepers()
        wait_briefly(is_resting, 20, 2)

    @contextmanager
    def start_site(self) -> Iterator[LabSite]:
        """Give the lab as on a new day: with the slot and a backup, and without a record of earlier rejoins."""
        self.lines, self.began = [], time.time()
        wait_for(self.is_synchronous, "a synchronous pair", every=1)
        for node in NODES:
            self.run(node, CLEAR)
        self.create_slot()
        self.run_archive_keepers()
        self.require("archive", "backup", INSTANCE)
        yield self


@contextmanager
def build_lab() -> Iterator[LabSite]:
    with tempfile.TemporaryDirectory() as folder, start_pair(TOPOLOGY, Path(folder)) as lab:
        site = LabSite(lab.folder)
        site.create_objects()
        yield site
