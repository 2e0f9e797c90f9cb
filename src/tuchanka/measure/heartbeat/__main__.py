"""``python -m tuchanka.measure.heartbeat``: the recorder as a process of its own, in the lab's network."""

import sys

from tuchanka.measure.heartbeat.config import from_json
from tuchanka.measure.heartbeat.recorder import record
from tuchanka.measure.heartbeat.serve import raise_priority, serve

if __name__ == "__main__":
    raise_priority()
    sys.exit(serve("heartbeat", from_json, record))
