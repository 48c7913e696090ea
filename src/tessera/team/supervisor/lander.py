"""Build the merge worker (lander), which merges finished branches into the target branch.

Each change passes through a `Pipeline` of stages, such as review, and then goes to the merge queue or a pull
request. A change can name its own target branch, so there is one *lane* for each target.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from tessera.changes.assignments import CHECK_KIND, DEFAULT_MERGE, Merge
from tessera.core.errors import Forbidden, ScopeDenied, TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.landing.lifecycle import held_change, other_clones, team_tasks
from tessera.landing.lifecycle.outcomes import Outcome
from tessera.landing.merging import approvals, branch_check, destinations, repeated_failures
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.merge_queue import MergeQueue
from tessera.landing.merging.pipeline import FetchWork, Hold, MergeTarget, Pipeline, Stage
from tessera.landing.merging.proof import Prover
from tessera.landing.merging.repair_order import Repairs
from tessera.landing.merging.turns import POLL_SECONDS, Turns
from tessera.landing.provenance.attester import Attester
from tessera.landing.review import unchecked
from tessera.library import Tessera
from tessera.queue.models import Lease
from tessera.repository import transcript
from tessera.repository.checks.checker import Checker
from tessera.repository.forges.model import Forge
from tessera.repository.git.command import GitError, GitKilled
from tessera.repository.git.repository import Repository
from tessera.repository.processes import known_secrets
from tessera.repository.worker_spec import WorkerSpec
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.agents import budgets
from tessera.team.agents.review_setup import review_stage
from tessera.worker import Context, Listener, Worker
from tessera.worker.worker import survive_pauses, wake_on_arrival

RECONCILE_US: Final = 30 * SECOND_US


class _Lane(NamedTuple):
    """The parts that land branches in one target branch."""

    pipeline: Pipeline
    checker: Checker
    repairs: Repairs


@contextmanager
def polling(
    spec: WorkerSpec, store: Tessera, say: Callable[[str], object], runtime: Runtime
) -> Iterator[Forge | None]:
    """Context manager that polls the forge for issues and pull request updates in the background.

    Yield the forge client, or None if `spec` uses neither issues nor pull requests.
    """
    if spec.forge is None or not spec.forge.is_polled:
        yield None
        return
    from tessera.landing import poller
    from tessera.repository.forges.connect import open_forge

    with (
        closing(open_forge(spec.forge, os.environ, runtime)) as forge,
        poller.running(forge, store, spec, say, runtime),
    ):
        yield forge


def create_worker(
    spec: WorkerSpec,
    store: Tessera,
    say: Callable[[str], object],
    runtime: Runtime,
    listener: Listener | None = None,
    once: bool = False,
    *,
    quiet: bool = False,
    forge: Forge | None = None,
) -> Worker:
    """Create the worker that merges the finished branches of all queues in `spec`.

    Set `once` if the worker will merge only one branch, so that it does not wait for a batch to fill. `forge`
    is required if `spec` uses issues or pull requests.
    """
    repository = Repository(Path(spec.repository), runtime, spec.landing, say, spec.forge)
    if not spec.is_supervised:  # `tessera up` has created it, so it can only be missing on purpose
        repository.create_target()
    batch_size = 1 if once else spec.landing.batch
    turns = Turns(spec, store, runtime, batch_size)
    attester = Attester(repository, store, say, runtime, publishes=spec.provenance.publish)
    lanes: dict[str | None, _Lane] = {}  # by target; None is the team's own
    opening = threading.Lock()

    def lane_of(merge: Merge) -> _Lane:
        target_repository = repository.toward(merge)
        target = target_repository.target if merge.target else None
        with opening:
            if target not in lanes:
                lanes[target] = _lane(
                    spec, store, target_repository, turns, attester, say, runtime, forge, quiet=quiet
                )
            return lanes[target]

    for queue in spec.queues:
        with suppress(Forbidden, ScopeDenied):
            store.define_queue(queue, coding_agents=True)
    queues = [*spec.queues, *(team_tasks.define_queue_for(store, queue) for queue in spec.queues)]
    if not spec.addresses:
        lane_of(DEFAULT_MERGE)
    if not (spec.addresses or unchecked.is_missing(spec.landing, spec.forge)):
        for queue in queues:
            unchecked.release(store, queue)
    worker = Worker(
        queues,
        store,
        name=spec.name,
        parallel=batch_size,
        addresses=spec.addresses or [DEFAULT_LANDER],
        only_addressed=spec.queues,
        listener=listener,
        wait_seconds=0,  # a waiting claim could succeed while another lander is at work
        poll_seconds=POLL_SECONDS,
        runtime=runtime,
    )

    @worker.handles()
    def land(lease: Lease, context: Context) -> Any:
        turns.skip_delay()
        with transcript.attempt(context, known_secrets.of_worker(spec, runtime)):
            if lease.kind == CHECK_KIND:
                return branch_check.run_called_check(repository, lane_of(DEFAULT_MERGE).checker, context, say)
            merge = held_change.hold(context).change.assignment.merge
            has_reviewer = spec.review.program or spec.review.command
            budget_wait = has_reviewer and budgets.wait_for_workflow_budget(context)
            return budget_wait or lane_of(merge).pipeline(context)

    reconcile_at_us = 0

    async def may_claim() -> float:
        nonlocal reconcile_at_us
        if runtime.elapsed_us() >= reconcile_at_us:
            reconcile_at_us = runtime.elapsed_us() + RECONCILE_US
            with suppress(GitError, GitKilled, OSError, TesseraError):  # landings report such problems
                await asyncio.to_thread(other_clones.reconcile_commits, store, repository, spec.queues)
        if attester.is_due:
            await asyncio.to_thread(attester.retry)
        for lane in lanes.copy().values():
            if lane.repairs.is_due:
                await asyncio.to_thread(lane.repairs.recall)
        return await turns.may_claim()

    survive_pauses(worker)
    wake_on_arrival(worker, turns.skip_delay)
    worker.ask_before_claims(may_claim)
    return worker


def _lane(
    spec: WorkerSpec,
    store: Tessera,
    repository: Repository,
    turns: Turns,
    attester: Attester,
    say: Callable[[str], object],
    runtime: Runtime,
    forge: Forge | None,
    *,
    quiet: bool,
) -> _Lane:
    workspaces = Workspaces.open(repository, spec.workspace, spec.sandbox, say)
    checker = Checker(repository, workspaces, None if quiet else say)
    destination = destinations.for_repository(repository, say)

    def fails_early(candidate: Candidate, *conditions: Callable[[], bool]) -> bool:
        return target.fails_early(candidate, *conditions)

    review = review_stage(spec, store, workspaces, destination, say, runtime, fails_early)
    stages: list[Stage] = [
        FetchWork(repository, destination),
        partial(repeated_failures.stop_before_check, checker, destination),
    ]
    repairs = Repairs(store, runtime, say, has_agents=spec.is_supervised)
    # A pull request can stay open for days, so no other waits for it.
    hold: Hold = (lambda *_: None) if repository.uses_pull_requests else repairs.hold
    comments = None
    prover = Prover(repository, checker, destination, say)
    if forge is not None and spec.forge is not None:
        from tessera.landing.issues.relay import UnreadComments

        comments = UnreadComments(forge, spec.forge, say, waits_for_forge=spec.is_supervised)
    if repository.uses_pull_requests:
        from tessera.landing.pull_requests.target import PullRequestTarget

        assert forge is not None
        assert comments is not None
        target: MergeTarget = PullRequestTarget(
            spec, forge, repository, checker, destination, prover, review, comments, say, runtime
        )
    else:

        def last_stage(candidate: Candidate) -> Outcome | None:
            unread = comments.hold(candidate) if comments else None
            assert candidate.checked is not None
            held = unread or prover.hold(candidate, candidate.checked.commit)
            return held or (review(candidate) if candidate.awaits_approval() else None)

        stages += [
            prover,
            *([comments.hold_early] if comments else []),
            review,
            partial(approvals.hold_for_acceptance, repository),
        ]
        target = MergeQueue(repository, checker, destination, turns, hold, say, runtime, last_stage)
    pipeline = Pipeline(repository, stages, target, say, attester, hold, prover.hold_on_target, quiet=quiet)
    return _Lane(pipeline, checker, repairs)
