"""The report of an acceptance test, as JSON and as Markdown. Pure."""

from collections.abc import Iterable, Sequence
from dataclasses import asdict
from typing import Any

from tuchanka.trials.acceptance.record import Acceptance, StepResult
from tuchanka.ui.report.markdown import escape_text, format_table

STEP_HEAD = ("step", "result", "outage", "rows lost", "details")
SERVER_HEAD = ("server", "system", "kernel", "watchdog", "SELinux")


def convert_acceptance(record: Acceptance) -> dict[str, Any]:
    """Return the report for JSON; its ``problems`` include the findings."""
    fields = asdict(record)
    del fields["findings"]
    return {"verdict": record.verdict, "problems": record.problems, **fields}


def format_step(step: StepResult) -> list[str]:
    """Return a step's cells below ``STEP_HEAD``, with the longest write outage of its instances."""
    gaps = step.instances.values()
    outages = [gap.write_s for gap in gaps if gap.write_s is not None]
    outage = f"{max(outages):.1f} s" if outages else ""
    if not any(outages) and any("writes" in gap.unobserved for gap in gaps):
        outage = "unknown"
    lost = f"{sum(gap.lost for gap in gaps)} of {sum(gap.acknowledged for gap in gaps)}" if gaps else ""
    return [f"{step.name} {step.subject}", step.status, outage, lost, step.summary]


def render_acceptance(record: Acceptance) -> str:
    """Return the report as Markdown."""
    servers = record.servers
    stacks = ", ".join(f"{name} under {stack.capitalize()}" for name, stack in record.stacks.items())
    systems = (
        [name, facts.system, facts.kernel, facts.watchdog or "none", facts.selinux] for name, facts in servers.items()
    )
    packages = sorted({package for facts in servers.values() for package in facts.packages})
    versions = ([package, *(facts.packages.get(package, "") for facts in servers.values())] for package in packages)
    denials = [f"    {name}: {line}" for name, facts in servers.items() for line in facts.denials]
    has_selinux = any(facts.selinux != "disabled" for facts in servers.values())
    sections = {
        "Problems": [f"- {escape_text(problem)}" for problem in record.problems],
        "Steps": _format_escaped(STEP_HEAD, map(format_step, record.steps)),
        "Servers": _format_escaped(SERVER_HEAD, systems),
        "Versions": _format_escaped(("package", *servers), versions),
        "SELinux denials": denials or ["None." if has_selinux else "SELinux is disabled, and was not tested."],
    }
    lines = [f"# Acceptance test of {record.deployment}: {record.verdict}", ""]
    lines.append(f"tuchanka {record.version} began to test {stacks} at {record.began}.")
    for title, body in sections.items():
        if body:
            lines += ["", f"## {title}", "", *body]
    return "\n".join(lines) + "\n"


def _format_escaped(head: Sequence[str], rows: Iterable[list[str]]) -> list[str]:
    return format_table(head, ([*map(escape_text, row)] for row in rows))
