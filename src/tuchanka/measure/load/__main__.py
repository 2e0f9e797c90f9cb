"""``python -m tuchanka.measure.load``: the load as a process of its own, to be started in the lab's network."""

import sys

from tuchanka.measure.heartbeat.serve import serve
from tuchanka.measure.load.clients import apply
from tuchanka.measure.load.config import from_json

if __name__ == "__main__":
    sys.exit(serve("load", from_json, apply))
