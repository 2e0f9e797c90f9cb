"""An archive with two backups, a recovery from it, and names for what a recovery does to a node."""

from pathlib import Path

from tests.postgres.recording import FAILS
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Completed
from tuchanka.node.archive.pgbackrest import parse_info
from tuchanka.node.archive.restore import list_options
from tuchanka.node.archive.target import LATEST, Commit, RecoveryPoint
from tuchanka.node.postgres.wal import SEGMENT_BYTES, Segment
from tuchanka.node.postgres.work_unit import make_key

INFO = Path(__file__).with_name("info.json").read_text(encoding="utf-8")
FOUND = parse_info(INFO)
FULL, DIFF = FOUND.backups
PATHS = InstancePaths(17, "shop")
REFUSED = Completed(25, "", "2026 P00  ERROR: [025]: unable to open\n")
COMMIT = Commit("COMMIT", 740, 0x4000100, 34, "2026-11-27 19:11:00.250000")
POINT = RecoveryPoint(LATEST, DIFF, (Segment(1, 3), Segment(2, 4)), SEGMENT_BYTES, COMMIT, None, 3)

ARCHIVE = {" info$": INFO, "repo-ls": "{}"}
RECOVERS = {
    "pg_walfile_name": "00000004|2\t0/4000128\tafter LSN 0/4000100\n",
    "histories /": "00000004.history",
    "^test -e": FAILS,
    **ARCHIVE,
}
IS_RESTORED = {"^cat .*tuchanka.restored": make_key(list_options(POINT))}
EFFECTS = {
    "tell": "^note: ",
    "await unit": "^unit follow",
    "stop unit": "^unit stop",
    "stop server": "/pg_ctl stop",
    "start server": 'pg_ctl"? start -D',
    "await replay": " wait_for_replay ",
    "verify": "pg_walfile_name",
    "make parents": "^sh -s data ",
    "own config": "^sh -s give postgres /etc",
    "own data": "^sh -s give ",
    "chmod": "^chmod 700",
    "mark": " mark /",
    "unmark": r"rm -f \S+\.rewinding",
    "restore": "^pgbackrest .* restore$",
    "prune tablespaces": " forget /",
    "remember": r"tuchanka\.restored \w+$",
    "forget": r"^rm -f \S+tuchanka\.restored",
    "write fetcher": r"^sh -c cat .*tuchanka\.fetch",
    "remove fetcher": r"^rm -f \S+tuchanka\.fetch",
    "strip": "^sh -s -- ",
    "push history": "archive-push /",
    "standby": r"^touch \S+standby\.signal",
    "permit": r"^rm -f \S+archive-permit",
    **{verb: f"sh -s {verb} " for verb in ("put-back", "drop-old", "prepare", "link-wal")},
}
STOP = ["stop unit", "stop server"]
COPY = ["own data", "chmod", "forget", "restore"]
REPLAY = ["tell", "write fetcher", "start server", "await replay"]
FORGET = ["forget", "remove fetcher"]
