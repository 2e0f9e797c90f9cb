"""Compares the outages in ``tuchanka events`` with those of a trial's client."""

import json
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

from tests.real.lab import CLUSTER, RealLab
from tuchanka.measure.analysis.outages import outages
from tuchanka.measure.analysis.trial_record import trial_records
from tuchanka.trials.campaign.history import load_history

TOLERANCE_S = 2.0


def compare_outages(told: list[dict[str, Any]], gaps: list[tuple[float, float]]) -> Iterator[tuple[bool, str]]:
    """Yield for each outage whether it fits the client's gaps at that time, and both durations."""
    for outage in told:
        if not outage["ended"]:
            yield False, f"the outage since {outage['began']} has no end"
            continue
        began, ended = (datetime.fromisoformat(outage[key]).timestamp() for key in ("began", "ended"))
        own = [gap for gap in gaps if gap[0] < ended + 1 and gap[1] > began - 1]
        client_s = own[-1][1] - own[0][0] if own else 0.0
        least, most = outage["range"] or (outage["seconds"] - TOLERANCE_S, outage["seconds"] + TOLERANCE_S)
        yield least <= client_s <= most, f"client {client_s:.1f} s, events {outage['range'] or outage['seconds']} s"


def check_outages(lab: RealLab, out: Path) -> None:
    """Also leave the events beside the trial's history."""
    (trial,), offset = trial_records(load_history(out / "history.jsonl")), time.time() - time.monotonic()
    # A server whose files are gone rejects logins, which is no outage in the events: open sessions still commit.
    rejected = [write.t for write in trial.writes if "FATAL:  could not open file" in (write.error or "")]
    gaps = [
        (max([gap.began, *(moment for moment in rejected if moment < end)]) + offset, end + offset)
        for gap in outages(trial.writes)
        for end in [gap.over or gap.known]
    ]
    text = lab.run("events", CLUSTER, "--since", f"{time.monotonic() - trial.started.t:.0f}s", "--json").stdout
    (out / "events.json").write_text(text)
    (timeline,) = json.loads(text)
    results = [*compare_outages(timeline["outages"], gaps)]
    edges = [write for write in trial.writes if any(abs(write.t + offset - end) < 3 for _, end in gaps)]
    assert all(fits for fits, _ in results), f"{results}\n{timeline['outages']}\n{gaps}, {offset=}\n{edges}"
    has_failed_over = any(event["kind"] == "serving" for event in timeline["events"])
    assert results or not (has_failed_over and gaps), "the client's outage is missing"
