"""The topologies that benchmarks compare: the example pair, and Patroni's pair with its shortest timeouts."""

from pathlib import Path

from pgbench import changed

PACEMAKER = (Path(__file__).parents[1] / "examples/pair.toml").read_text(encoding="utf-8")
TIGHT = 'stack = "patroni"\npatroni = { profile = "tight", watchdog = "required" }\nrejoin = "automatic"\n'
CLUSTER = "[clusters.tuchanka2]\n"
TOPOLOGIES = {"Pacemaker": PACEMAKER, "Patroni": changed(PACEMAKER, [(CLUSTER, CLUSTER + TIGHT)])}


def read_example(program: Path | str, name: str) -> str:
    """Return an example topology of the checkout whose ``.venv`` has this program."""
    return (Path(program).absolute().parents[2] / f"examples/{name}.toml").read_text(encoding="utf-8")
