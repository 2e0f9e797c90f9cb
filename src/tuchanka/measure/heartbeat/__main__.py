"""``python -m tuchanka.measure.heartbeat``: the recorder as a process of its own, in the lab's network."""

from tuchanka.base.priority import raise_priority
from tuchanka.measure.heartbeat.recorder import record
from tuchanka.measure.heartbeat.serve import serve

NICE = -15
"""Before the lab's processes: a recorder that waits for a CPU measures nothing. The check "recorder" reports gaps."""

if __name__ == "__main__":
    raise_priority(NICE)
    serve(record)
