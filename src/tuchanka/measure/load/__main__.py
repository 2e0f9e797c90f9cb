"""``python -m tuchanka.measure.load``: the load as a process of its own, to be started in the lab's network."""

from tuchanka.measure.heartbeat.serve import serve
from tuchanka.measure.load.clients import apply

if __name__ == "__main__":
    serve(apply)
