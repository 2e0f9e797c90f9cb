"""What the transactions beside the beats saw, as a page and a terminal show it. Pure."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from markupsafe import Markup

from tuchanka.measure.analysis.transactions.story import folded, often, verdict_lines
from tuchanka.measure.events.kinds import TransactionsJudged
from tuchanka.ui.report.charts.circle import circle
from tuchanka.ui.report.wording import clean


@dataclass(frozen=True, slots=True)
class Shown:
    """One anomaly: what it is, its name and how often it was seen, and who shows it.

    Those who make a circle have a drawing.
    """

    words: str
    name: str
    who: tuple[str, ...]
    drawing: Markup | None


@dataclass(frozen=True, slots=True)
class Transactions:
    """The verdict on the transactions of one trial."""

    verdict: str
    anomalies: tuple[Shown, ...]
    file: str
    model: str


def summary(found: Iterable[TransactionsJudged]) -> Iterator[str]:
    """Yield lines for a terminal, in which trials with the same promise and outcome are added up."""
    alike: dict[tuple[str, bool, str], list[TransactionsJudged]] = {}
    for verdict in found:
        alike.setdefault((verdict.model, bool(verdict.anomalies), verdict.problem), []).append(verdict)
    for verdicts in alike.values():
        total = replace(
            verdicts[0],
            transactions=sum(verdict.transactions for verdict in verdicts),
            lost=sum(verdict.lost for verdict in verdicts),
            misled=sum(verdict.misled for verdict in verdicts),
            on_standbys=sum(verdict.on_standbys for verdict in verdicts),
            stale=sum(verdict.stale for verdict in verdicts),
            stale_s=max(verdict.stale_s for verdict in verdicts),
        )
        for number, line in enumerate(verdict_lines(total)):
            yield from folded(f"   {line}" if number else line)


def transactions(found: Iterable[TransactionsJudged]) -> list[Transactions]:
    """Return what is shown of them."""
    return [
        Transactions(
            clean(". ".join(verdict_lines(one))),
            tuple(
                Shown(
                    anomaly["words"],
                    anomaly["name"] + often(anomaly["times"]),
                    tuple(map(clean, anomaly["who"])),
                    circle(anomaly["who"], anomaly["after"]) if anomaly["after"] else None,
                )
                for anomaly in one.anomalies
            ),
            clean(one.file),
            one.model,
        )
        for one in found
    ]
