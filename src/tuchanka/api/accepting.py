"""The sequence of ``acceptance``: deploy to disposable servers, operate and reset them, and record the results."""

import time
from collections.abc import Callable, Coroutine, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from typing import Any

import tuchanka
from tuchanka.api.applying import ApplyOptions, Reviewer, apply_changes
from tuchanka.api.call import Call
from tuchanka.api.checking import refuse_errors
from tuchanka.api.opening import load_topology, lock_servers
from tuchanka.api.planning import plan_changes
from tuchanka.api.running import run
from tuchanka.base.errors import InputError, TuchankaError
from tuchanka.base.waiting import apart, together
from tuchanka.cluster.deployment.model import needed_by
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.manage.apply.planning.watchdog_rules import uses_watchdogs
from tuchanka.topology.types import Topology
from tuchanka.trials.acceptance import clean_up, steps
from tuchanka.trials.acceptance.inspection import read_facts, refuse_untestable, refuse_used
from tuchanka.trials.acceptance.record import Acceptance, ServerFacts, StepResult, judge_gaps
from tuchanka.trials.acceptance.steps import StepOutcome

Operation = Callable[[Servers, str, Progress], Coroutine[Any, Any, StepOutcome]]


@dataclass(frozen=True, slots=True)
class Step:
    """A step of the test, with a ``description`` for the user who confirms it."""

    name: str
    subject: str
    description: str
    take: Callable[[], StepOutcome]


def check_disposable(call: Call, *, cleans_up: bool) -> Topology:
    """Return the call's topology if it can be tested, and none of its servers is in use. Nothing is changed."""
    topology, _ = load_topology(call)
    if not topology.on_servers:
        hint = "pass a topology with provider = \"servers\", or run 'tuchanka test' in a lab"
        raise InputError("the acceptance test needs servers", where=topology.source, hint=hint, code="unsupported")
    refuse_untestable(topology)
    names = needed_by(topology, topology.clusters)
    if cleans_up:
        clean_up.refuse_bucket(topology)
        names = tuple(machine.name for machine in topology.machines)  # the replicas' data is deleted, too
    refuse_errors(call, topology, existing=False)
    servers = [Servers(topology).machine(name) for name in names]
    with call.frontend.show_progress() as progress, progress.step("no data", topology.name):
        run(together(*map(refuse_used, servers)))
    return topology


def list_steps(call: Call, reviewer: Reviewer, *, cleans_up: bool) -> Iterator[Step]:
    """Yield the acceptance test's steps in their order; ``cleans_up`` adds the removal of the deployment."""
    topology, _ = load_topology(call)
    deployed: dict[str, clean_up.Identity] = {}

    def deploy() -> StepOutcome:
        outcome = deploy_topology(call, reviewer)
        if cleans_up:
            with lock_servers(call) as servers:
                deployed[topology.name] = clean_up.read_identity(servers)
        return outcome

    async def remove(servers: Servers, name: str, progress: Progress) -> StepOutcome:
        return await clean_up.remove_test_cluster(servers, deployed[name], progress)

    def make_step(name: str, subject: str, description: str, operation: Operation) -> Step:
        return Step(name, subject, description, partial(_operate, call, operation, subject))

    machines = needed_by(topology, topology.clusters)
    yield Step("deploy", topology.name, f"deploy to {', '.join(machines)}", deploy)
    yield Step("plan", topology.name, "check that a second plan is empty", partial(_check_plan, call))
    for cluster in topology.clusters:
        for instance in cluster.instances:
            yield make_step("switchover", instance.name, f"switch {instance.name} over", steps.switch_instance)
        reset = f"reset the primary of {cluster.instances[0].name}, and wait until {cluster.name} has healed"
        yield make_step("reset", cluster.name, reset, steps.reset_primary)
        yield make_step("update", cluster.name, f"update and reboot the nodes of {cluster.name}", steps.update_nodes)
    if topology.witness and topology.witness.name in machines:
        yield make_step("update", topology.witness.name, "update and reboot the witness", steps.update_witness)
    if cleans_up:
        yield make_step(
            "clean-up", topology.name, "remove the deployment, and delete its data and its archive", remove
        )


def run_acceptance(
    call: Call, reviewer: Reviewer, save: Callable[[Acceptance], object], *, cleans_up: bool
) -> Acceptance:
    """Test servers that ``check_disposable`` has accepted, up to the first step that fails.

    ``save`` gets the record before and after each step, so that even a killed command leaves a report.
    """
    topology, _ = load_topology(call)
    planned = [*list_steps(call, reviewer, cleans_up=cleans_up)]
    before_test, failures = _read_servers(topology)
    if failures:
        raise failures[0]
    record = Acceptance(
        deployment=topology.name,
        version=tuchanka.__version__,
        began=datetime.now(UTC).isoformat(timespec="seconds"),
        stacks={cluster.name: cluster.stack for cluster in topology.clusters},
        steps=tuple(StepResult(step.name, step.subject) for step in planned),
        servers={name: replace(facts, denials=()) for name, facts in before_test.items()},
    )
    for index, step in enumerate(planned):
        save(record.with_step(index, StepResult(step.name, step.subject, "unfinished")))
        call.frontend.inform(f"step {index + 1} of {len(planned)}: {step.description}")
        result = _take_step(step)
        with call.frontend.show_progress() as progress, progress.step("inspect", topology.name):
            record = _inspect_servers(topology, record.with_step(index, result), before_test)
        save(record)
        if result.problems:
            break
    return record


def deploy_topology(call: Call, reviewer: Reviewer, *, dry_run: bool = False) -> StepOutcome:
    """Run ``apply`` with all clusters confirmed in advance, and return an empty outcome; a failure raises."""
    topology, text = load_topology(call)
    options = ApplyOptions(confirmed=tuple(cluster.name for cluster in topology.clusters), dry_run=dry_run)
    apply_changes(call, topology, text, options, reviewer)
    return StepOutcome()


def _check_plan(call: Call) -> StepOutcome:
    """Run ``plan``, and return a problem for all that differs, was not compared, or is left to apply."""
    proposal = plan_changes(call)
    problems = [f"{difference.where}: {difference.subject} differs" for difference in proposal.plan.differences]
    problems += (f"not compared: {subject}" for subject in proposal.plan.list_uncompared())
    problems += (f"apply has a step left: {step.describe(proposal.topology)}" for step in proposal.steps)
    if proposal.refusal:
        problems.append(f"apply would refuse: {proposal.refusal}")
    if not (proposal.plan.empty or problems):
        problems.append("the plan is not empty; run 'tuchanka plan'")
    return StepOutcome(problems=tuple(problems))


def _operate(call: Call, operation: Operation, subject: str) -> StepOutcome:
    """Lock the servers, and run an acceptance test's operation on ``subject``: a cluster, instance or witness."""
    with lock_servers(call) as servers, call.frontend.show_progress() as progress:
        return run(operation(servers, subject, progress))


def _take_step(step: Step) -> StepResult:
    """Run and time a step. It fails on an error, on a problem that it reports, or by its measured outages."""
    began = time.monotonic()
    try:
        outcome = step.take()
    except TuchankaError as error:
        outcome = StepOutcome(problems=(str(error),))
    problems = (*outcome.problems, *judge_gaps(outcome.gaps))
    return StepResult(
        step.name,
        step.subject,
        status="failed" if problems else "passed",
        duration_s=round(time.monotonic() - began, 1),
        summary=outcome.summary,
        instances={name: gap for name, gap in outcome.gaps.items() if gap},
        problems=problems,
    )


def _read_servers(topology: Topology) -> tuple[dict[str, ServerFacts], list[TuchankaError]]:
    """Return server → its facts, and the others' errors; without the lock, which a failed step may prevent."""
    servers = Servers(topology)

    async def read(name: str) -> tuple[str, ServerFacts]:
        return name, await read_facts(servers, name)

    answers, failures = run(apart(*map(read, needed_by(topology, topology.clusters))))
    return dict(sorted(answers)), failures


def _inspect_servers(topology: Topology, record: Acceptance, before_test: Mapping[str, ServerFacts]) -> Acceptance:
    """Return the record with the servers' present facts, and with a finding for each lost server or watchdog."""
    servers, failures = _read_servers(topology)
    guarded = {node.name for cluster in filter(uses_watchdogs, topology.clusters) for node in cluster.nodes}
    for failure in failures:
        record = record.with_finding(f"not inspected: {failure}")
    for name, facts in servers.items():
        had_watchdog = name in guarded and record.servers[name].watchdog is not None
        if had_watchdog and facts.watchdog is None:
            record = record.with_finding(f"{name}: has no watchdog after a boot; load its driver at boot")
        record = record.with_server(name, facts, before_test[name])
    return record
