"""The map from the manual's guarantees to their tests."""

import tomllib
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Guarantee:
    page: str
    says: str
    tests: tuple[str, ...]


GUARANTEES = [
    Guarantee(page, entry["says"], tuple(f"tests/{test}" for test in entry["tests"]))
    for page, entries in tomllib.loads(Path(__file__).with_suffix(".toml").read_text()).items()
    for entry in entries
]
GUARANTEE_TESTS = sorted({test for guarantee in GUARANTEES for test in guarantee.tests})
