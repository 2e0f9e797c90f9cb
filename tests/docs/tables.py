"""The tables of the manual that are made from the code: ``TABLES``."""

import inspect
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import Any, get_args, get_type_hints

from typer.core import TyperArgument

from tests.docs.commands import COMMANDS, PROGRAM
from tests.docs.figures import COMPARED, STACKS, losses, measured, outages
from tests.docs.keys import topology_keys
from tests.docs.support import COLUMNS, list_support
from tuchanka.cluster.alarms import ALARMS, HELP
from tuchanka.manage.install.machines import tree
from tuchanka.measure.analysis.checks.catalogue import EXAMINERS
from tuchanka.measure.analysis.transactions.judge import ANOMALIES, MODELS, STRONG
from tuchanka.measure.events.kinds import KINDS
from tuchanka.postgres.effective import GUARDED
from tuchanka.stacks.pacemaker.timing.derive import KEYS, timing_of
from tuchanka.stacks.pacemaker.timing.predict import (
    fenced_when_paused_s,
    predict,
    predict_lost_standby_s,
    predict_power_off,
    safety_margin_s,
)
from tuchanka.stacks.pacemaker.timing.rules import RULES, SUSE_RULES
from tuchanka.stacks.pacemaker.timing.timeouts import CAUTIOUS, PROFILES, Timing
from tuchanka.topology.failover import WATCHDOG, Fencing
from tuchanka.topology.load import load
from tuchanka.topology.prediction import Prediction
from tuchanka.topology.values import CONTROLLED
from tuchanka.trials.campaign.promises import CHECKED_BY
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.catalogue import reactions as reactions_of
from tuchanka.trials.faults.fault import Family
from tuchanka.trials.pair.faults import FAULTS as PAIR_FAULTS

EXAMPLES = Path(__file__).parents[2] / "examples"
SOURCE = re.compile(r"\s*Source: .*", re.DOTALL)


def table(head: Iterable[str], rows: Iterable[Iterable[str]], *, right: int = 0) -> str:
    """Return a table; its last ``right`` columns are figures."""
    names = list(head)
    rule = ["---"] * (len(names) - right) + ["---:"] * right
    return "\n".join(f"| {' | '.join(cells)} |" for cells in (names, rule, *rows))


def said(text: str | None) -> str:
    """Return a docstring, or a text of the command line, as one line of Markdown."""
    plain = re.sub(r"\[/?[a-z]*\]|\s+", lambda found: " " if found[0].isspace() else "", text or "")
    return plain.replace("``", "`").replace("|", r"\|").replace(" >= ", " ≥ ").replace(" <= ", " ≤ ").strip()


# The command line


def as_code(text: str) -> str:
    """Return the text with its options as code, where they are not yet."""
    parts = text.split("`")
    parts[::2] = [re.sub(r"--[a-z][a-z-]*", r"`\g<0>`", part) for part in parts[::2]]
    return "`".join(parts)


def commands(names: str) -> str:
    """Return a section for each command: what ``--help`` says of it, and its options."""
    return "\n\n".join(f"### `tuchanka {name}`\n\n{_command(COMMANDS[name])}" for name in names.split(", "))


def _command(command: Any) -> str:
    paragraphs = (said(text) for text in re.sub(r"\[/?bold\]|\[/\]", "`", command.help).split("\n\n"))
    return "\n\n".join([as_code(" ".join(paragraphs)), *filter(None, [options(command)])])


def options(command: Any) -> str:
    """Return a command's arguments and options as a list."""
    lines = []
    for one in command.params:
        argument = isinstance(one, TyperArgument)
        names = one.name.upper() if argument else "`, `".join((*one.opts, *one.secondary_opts))
        last = f"Default: {one.show_default}." if isinstance(one.show_default, str) else ""
        if not last and one.default not in (None, False, ()) and not one.required:
            last = f"Default: {one.default}".removesuffix(".") + "."
        lines.append(
            f"- `{names}`: {' '.join(filter(None, [as_code(said(one.help)), last, 'Required.' * one.required]))}"
        )
    return "\n".join(lines)


# Timing


def timeouts() -> str:
    hints = get_type_hints(Timing, include_extras=True)
    rows = ([f"`{key}`", *(str(getattr(one, key)) for one in PROFILES.values())] for key in KEYS)
    return table(["key", *PROFILES, "meaning"], ([*row, hints[row[0].strip("`")].__metadata__[0]] for row in rows))


def rules() -> str:
    results = ((rule, rule(CAUTIOUS)) for rule in (*RULES, *SUSE_RULES))
    return table(
        ["rule", "requirement", "source"],
        ([one.name, said(SOURCE.sub("", inspect.getdoc(rule) or "")), one.source] for rule, one in results),
    )


def seconds(prediction: Prediction | None) -> str:
    if prediction is None:
        return "?"
    return f"{prediction.seconds:.1f} s" if prediction.phases else "none"


def power_loss(timings: Mapping[str, Timing]) -> str:
    rows = {
        "`stonith_watchdog_timeout_ms`": lambda timing: str(timing.stonith_watchdog_timeout_ms),
        "predicted write outage": lambda timing: seconds(predict_power_off(timing)),
        "safety margin": lambda timing: f"{safety_margin_s(timing):.1f} s",
        "pause after which a node is fenced": lambda timing: f"{fenced_when_paused_s(timing):.1f} s",
    }
    return table(
        ["", *timings], ([name, *map(cell, timings.values())] for name, cell in rows.items()), right=len(timings)
    )


def from_example(name: str, fencing: Fencing | None = None) -> dict[str, Timing]:
    """Return the timing of an example's first cluster, under each profile."""
    topology = load(EXAMPLES / name)
    cluster = replace(topology.clusters[0], fencing=fencing or topology.clusters[0].fencing)
    return {profile: timing_of(replace(topology, profile=profile), cluster) for profile in PROFILES}


def pairs() -> str:
    fenced, plain = from_example("pair.toml").values(), from_example("pair.toml", WATCHDOG).values()
    rows = [
        ["loss of the primary, with the commit fence", *(seconds(predict_power_off(timing)) for timing in fenced)],
        ["loss of the primary, with a watchdog only", *(seconds(predict_power_off(timing)) for timing in plain)],
        ["loss of the standby", *(f"{predict_lost_standby_s(timing):.1f} s" for timing in plain)],
    ]
    return table(["predicted write outage", *PROFILES], rows, right=len(PROFILES))


def reactions() -> str:
    """Return every reaction with its faults: how long it takes with all helpers, and in brackets without any."""
    rows = []
    plain = from_example("stock.toml")
    asked = reactions_of("pacemaker")
    for reaction, faults in groupby(asked, key=asked.__getitem__):
        times = [
            f"{seconds(predict(ours, reaction))} ({seconds(predict(plain[profile], reaction))})"
            for profile, ours in from_example("fencing.toml", WATCHDOG).items()
        ]
        rows.append([reaction, ", ".join(f"`{fault}`" for fault in faults), *times])
    return table(["reaction", "faults", *PROFILES], rows, right=len(PROFILES))


# Faults, checks, events


def families() -> str:
    return table(
        ["family", "faults"],
        (
            [f"[{family}]({family}.md)", ", ".join(f"[`{one.name}`]({family}.md#{one.name})" for one in found)]
            for family, found in groupby(CATALOGUE.values(), key=lambda one: one.family)
        ),
    )


def faults(family: str) -> str:
    """Return a family's faults; links lead to the anchor of each."""
    return table(
        ["fault", "target", "action", "expected result"],
        (
            [
                f'<a id="{one.name}"></a>`{one.name}`',
                one.scope.replace("service", "service machine"),
                one.does,
                one.expect + " ([needs a command](README.md#healing))" * one.needs_command,
            ]
            for one in CATALOGUE.values()
            if one.family == family
        ),
    )


def weakening() -> str:
    rows = []
    for name, one in GUARDED.items():
        for word, loss in one.losses.items():
            checks = dict.fromkeys(
                check for what in CHECKED_BY for check in CHECKED_BY[what] if what in loss.guarantees
            )
            setting = f"`{name}`, other than 0" if word == "some" else f"`{name} = {word}`"
            where = " (where replication is synchronous)" * one.synchronous
            rows.append([setting + where, loss.consequence, ", ".join(f"*{check}*" for check in checks) or "none"])
    return table(["setting", "consequence", "checks that trials skip"], rows)


def postgresql_conf() -> str:
    """Return the settings of the built-in krogan2, without their comments."""
    text = tree(load(None))["nodes/tuchanka2a/etc/postgresql/17/krogan2/postgresql.conf"]
    return "\n".join(["```", *(line for line in text.splitlines() if re.match("[a-z]", line)), "```"])


def events() -> Iterator[list[str]]:
    for kind, event in KINDS.items():
        yield [f"`{kind}`", said((inspect.getdoc(event) or "").split("\n\n")[0])]


def anomalies() -> str:
    """Return each anomaly with its meaning and the plain models that exclude it."""
    plain = [name for name in MODELS if name not in STRONG]
    return table(
        ["anomaly", "meaning", "forbidden by"],
        (
            [
                f"`{name}`",
                words,
                ", ".join(model for model in plain if name in MODELS[model].forbids) or "strong models",
            ]
            for name, words in ANOMALIES.items()
        ),
    )


TABLES: Mapping[str, Callable[[], str]] = {
    "anomalies": anomalies,
    "support": lambda: table(COLUMNS, list_support()),
    "topology": topology_keys,
    "controlled parameters": lambda: ", ".join(f"`{name}`" for name in sorted(CONTROLLED)),
    "weakening settings": weakening,
    "postgresql.conf": postgresql_conf,
    "timeouts": timeouts,
    "rules": rules,
    "power loss": lambda: power_loss(from_example("fencing.toml", fencing=WATCHDOG)),
    "pairs": pairs,
    "without a quorum device": lambda: power_loss(from_example("three-sites.toml")),
    "reactions": reactions,
    "families": families,
    **{f"faults of {family}": partial(faults, family) for family in get_args(Family)},
    "faults of a pair": lambda: table(
        ["fault", "effect", "exposes a client that"],
        ([f"`{fault.name}`", fault.effect, fault.exposes] for fault in PAIR_FAULTS.values()),
    ),
    "checks": lambda: table(["check", "guarantee"], ([one.name, one.promise] for one in EXAMINERS)),
    "events": lambda: table(["kind", "meaning"], events()),
    "figures": lambda: table(["metric", "meaning"], ([f"`{name}`", text] for name, text in HELP.items())),
    "alarms": lambda: table(
        ["alarm", "severity", "after", "condition", "remedy"],
        ([f"`{one.name}`", one.severity, f"{one.seconds} s", one.says, one.todo] for one in ALARMS),
    ),
    "write outages": outages,
    "routed sites": lambda: outages(("routed, Pacemaker", "routed, Patroni")),
    "stacks": lambda: outages(STACKS, COMPARED),
    "losses": lambda: losses(STACKS, COMPARED[:2]),
    "options": partial(options, PROGRAM),
}
"""Name → the table, as Markdown."""


def made(name: str) -> str:
    """Return what stands in a page by this name: a table, measured figures, or the sections of some commands."""
    kind, _, rest = name.partition(": ")
    return {"commands": commands, "measured": measured}[kind](rest) if rest else TABLES[name]()
