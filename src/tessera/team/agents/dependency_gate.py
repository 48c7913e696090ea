"""Decide whether a claimed task may start, before a worktree is created or an agent is run.

It must wait until the work of its dependencies has been merged by their *landings* (merge tasks), which the
*lander* (merge worker) runs. To *park* a task is to make it wait for a person's answer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cached_property
from typing import Any, Final

from tessera.api.keys import is_admin
from tessera.changes import competing_attempts
from tessera.changes.calls import call_in
from tessera.changes.names import JOIN_KIND
from tessera.core.errors import Forbidden, NotFound, RateLimited, ScopeDenied, Unavailable
from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.core.names import CALL_KIND
from tessera.core.needs import ANSWER_SCHEMA, RUN
from tessera.core.purposes import FOR_SENDER
from tessera.core.timestamps import instant_us
from tessera.landing.dependencies import blocked
from tessera.landing.lifecycle import agent_checkpoint, delivery, resolution, team_tasks
from tessera.landing.lifecycle.resolution import Dependency, State
from tessera.landing.lifecycle.team_tasks import leased_title, read_title
from tessera.landing.lifecycle.work import stored_output, work_in
from tessera.library import Tessera
from tessera.queue.models import Lease
from tessera.worker import Context, Park, Release
from tessera.worker.attempt import Handler

# A postponed task is claimed again after a share of the time that it has waited for so far.
POSTPONE_SECONDS: Final = 1.0
POSTPONE_SHARE: Final = 0.1
POSTPONE_SECONDS_MAX: Final = 30.0
PULL_REQUEST_SECONDS_MAX: Final = 300.0  # a pull request may be open for weeks
CLAIMS_PER_SECOND_MAX: Final = 5  # of all tasks that one dependency postpones
WATCH_POLL_SECONDS: Final = 0.5
WATCH_SECONDS_MAX: Final = 30  # between claims, which also expire leases and start schedules
RECHECK_SECONDS: Final = 60  # doubles with each park


class Gate:
    """Keeps an agent from starting a task until the branches of its dependencies are merged.

    The store hands out a task as soon as its dependencies have ended, even if they failed or are unmerged.
    This class postpones the task, or asks a person what to do if a dependency has failed.
    """

    def __init__(
        self,
        store: Tessera,
        say: Callable[[str], object],
        *,
        has_lander: bool,
        lands: bool = True,
        pull_requests: bool = False,
        gates: bool = True,
    ) -> None:
        """Set up the checks that make a task wait until its dependencies are finished and merged.

        `has_lander` says whether a merge worker will run. If not, tasks do not wait for merges that are only
        queued, because those may never start. Without `lands`, a dependency needs no acceptance either.
        Without `gates`, neither does one that this worker cannot read, which may be a plain command.

        With `pull_requests`, a task also waits until its subtasks are merged. This keeps their commits out of
        the task's own pull request.
        """
        self._pull_requests = pull_requests
        self._store = store
        self._say = say
        self._has_lander = has_lander
        self._lands = lands
        self._gates = gates
        self._postponed: dict[str, set[str]] = {}  # task ids by dependency
        self._postponed_at_us = 0  # of the latest task, by the store's clock
        self._reported: set[str] = set()  # the ids of failed tasks

    def guard(self, handler: Handler) -> Handler:
        """Wrap an async task handler so that each task first waits for its dependencies.

        A task is postponed while a dependency is unfinished or being merged. If a dependency has failed, a
        person is asked what to do.
        """

        async def guarded(lease: Lease, context: Context) -> Any:
            may_wait = lease.dependencies or (lease.children and self._pull_requests)
            if may_wait or lease.kind == JOIN_KIND or call_in(lease.brief).is_attempt:
                try:
                    outcome = await asyncio.to_thread(self._decide, context)
                except (Unavailable, RateLimited):
                    return Release(POSTPONE_SECONDS)
                if outcome is not None:
                    return outcome
            return await handler(lease, context)

        return guarded

    def claim_delay(self, queues: Sequence[str]) -> float:
        """Return the seconds to wait if a claim could only get a task that must be postponed again, or 0.

        Each claim counts as an attempt, so the worker reads the dependencies' states instead.
        """
        ready: set[str] = set()
        for queue in queues if self._postponed else ():
            page = self._store.find_tasks(queue=queue, state="ready")
            if page.next or instant_us(page.as_of) - self._postponed_at_us >= WATCH_SECONDS_MAX * SECOND_US:
                return 0
            ready.update(task.task_id for task in page.tasks)
        runnable = set(ready)
        for task_id, dependents in self._postponed.copy().items():
            dependency = resolution.resolve(self._store, task_id) if runnable & dependents else None
            if dependency and self._must_wait_for(dependency):
                runnable -= dependents
        return WATCH_POLL_SECONDS if ready and not runnable else 0

    def _decide(self, context: Context) -> Any:
        """Check the task's dependencies, and return None if its agent may start.

        Otherwise, return one of:

        - `Release`, to try again later.
        - `Park`, to ask a person about a failed dependency.
        - An output dict, which completes a join task. A join task only groups dependencies and needs no
          agent.
        """
        lease = context.lease
        call = call_in(lease.brief)
        if (
            call.is_attempt
            and competing_attempts.Attempts(self._store, self._store.task(lease.task_id)).has_lost
        ):
            competing_attempts.drop(self._store, lease.task_id)
            return Release()
        has_agent_finished = _has_agent_finished(context)
        for child in lease.children if self._pull_requests and not has_agent_finished else ():
            subtask = resolution.resolve(self._store, child.task_id)
            if subtask and self._must_wait_for(subtask):
                return self._postpone(lease, subtask)
        if lease.children or has_agent_finished:
            return None
        dependencies = resolution.of_lease(self._store, lease)
        failed = next((other for other in dependencies if other.state is State.FAILED), None)
        if failed and not (call.runs_after_failures or blocked.may_run_anyway(context.handover.questions)):
            return self._block(context, failed)
        if self._lands and lease.kind != CALL_KIND and not call.has_lead:
            # All dependencies are examined first, so that a person gets all questions together.
            outcomes = [self._require_acceptance(context, other) for other in dependencies]
            for outcome in outcomes:
                if outcome is not None:
                    return outcome
        for dependency in dependencies:
            if self._must_wait_for(dependency):
                return self._postpone(lease, dependency)
            self._postponed.pop(dependency.task_id, None)
        if lease.kind != JOIN_KIND:
            return None
        return {
            resolution.UNLANDED: [other.task_id for other in dependencies if self._is_passed_on(other, lease)]
        }

    def _require_acceptance(self, context: Context, dependency: Dependency) -> Park | Release | None:
        """Hold the task back if `dependency` changed nothing, and no person has accepted that.

        Normally the dependency's merge task asks for the acceptance. If none will run, this task asks.
        """
        store = self._store
        lease = context.lease
        task = dependency.task
        if dependency.outcome or dependency.state is State.FAILED or self._must_wait_for(dependency):
            return None
        outputs_in_lease = (each.output for each in lease.dependencies if each.task_id == dependency.task_id)
        output = stored_output(store, task.task_id) if task else next(outputs_in_lease, None)
        subject = {"task": dependency.task_id}
        may_run = any(
            (each.purpose, each.subject, each.answer) == ("empty_dependency", subject, RUN)
            for each in context.handover.questions
        )
        if (
            may_run
            or not delivery.is_empty(output)
            or (delivery.is_exempt(store, task) if task else not self._gates)
        ):
            return None
        title = read_title(store, dependency.task_id)
        if task and self._has_lander and not dependency.has_expired:
            with suppress(Forbidden, NotFound, ScopeDenied):
                team_tasks.enqueue_landing(store, task.queue, task.task_id, title, ())
                return Release(POSTPONE_SECONDS)
        question = f'Answer "{RUN}" to start this task, although {delivery.describe(title, output)}'
        recheck = _recheck_seconds(lease) if dependency.state is State.LANDING else None
        return Park(question, recheck, {"enum": [RUN]}, "empty_dependency", subject)

    def _must_wait_for(self, dependency: Dependency) -> bool:
        if dependency.state is State.LANDING and dependency.landing is not None:
            return self._has_lander or dependency.landing.state == "leased"
        return dependency.state is State.UNFINISHED

    def _is_passed_on(self, dependency: Dependency, join: Lease) -> bool:
        """Return True if the output of `join`, a task that only groups others, must list `dependency`.

        The output lists the direct dependencies that have unmerged commits, so that later tasks can find
        those commits.
        """
        if dependency.task is None or dependency.state not in (State.DONE, State.LANDING):
            return False
        if all(dependency.task_id != direct.task_id for direct in join.dependencies):
            return False
        output = stored_output(self._store, dependency.task.task_id)
        if resolution.is_join(dependency):
            return bool(output and output.get(resolution.UNLANDED))
        return work_in(output) is not None

    def _postpone(self, lease: Lease, dependency: Dependency) -> Release:
        """Return the task to its queue, with a delay that grows with the dependency's age."""
        assert dependency.deciding is not None
        postponed = self._postponed.setdefault(dependency.task_id, set())
        postponed.add(lease.task_id)
        self._postponed_at_us = instant_us(lease.claimed_at)
        waited = (self._postponed_at_us - instant_us(dependency.deciding.created_at)) / SECOND_US
        longest = PULL_REQUEST_SECONDS_MAX if self._pull_requests else POSTPONE_SECONDS_MAX
        backoff = min(POSTPONE_SHARE * waited, longest)
        return Release(max(POSTPONE_SECONDS, backoff, len(postponed) / CLAIMS_PER_SECOND_MAX))

    def _block(self, context: Context, failed: Dependency) -> Park | Release:
        """Handle a failed dependency: ask a person, or cancel a subtask that its parent can deal with."""
        lease = context.lease
        cause = blocked.describe(self._store, failed)
        if lease.parent_id is not None and failed.landing is None:
            with suppress(Forbidden, ScopeDenied):  # the parent's agent deals with failed subtasks
                self._store.cancel(lease.task_id, f"It {cause}.")
                return Release()
        id_to_retry = failed.task_id if failed.landing else team_tasks.original_id(failed.retry_id or "")
        command = f"retry {id_to_retry}" if failed.retry_id else f"retry {failed.task_id} -m COMMENT"
        has_lead = call_in(lease.brief).has_lead
        fix = f" Its id is {failed.task_id}." if has_lead else f" To continue: tessera {command}"
        failed_id = failed.retry_id or failed.task_id
        if failed_id not in self._reported:
            self._reported.add(failed_id)
            title = leased_title(context)
            self._say(f"blocked: {title}: {cause}. No task that needs it will start.{fix}")
        recheck = None if self._may_resume else _recheck_seconds(lease)
        question = f'This task {cause}. Answer "{RUN}" to start it without that work.{fix}'
        subject = {"task": failed.task_id, **(FOR_SENDER if has_lead else {})}
        return Park(question, recheck, ANSWER_SCHEMA, "dependency", subject)

    @cached_property
    def _may_resume(self) -> bool:
        """True if this worker's API key has admin rights, which it needs to resume blocked tasks."""
        return is_admin(self._store)


def _has_agent_finished(context: Context) -> bool:
    """Return True if the task's agent has finished, so that only its result remains to be submitted."""
    saved = agent_checkpoint.read(context.handover.checkpoint)
    return bool(saved and saved.failures == context.lease.failures and (saved.finished or saved.answer))


def _recheck_seconds(lease: Lease) -> int:
    return min(RECHECK_SECONDS << lease.parks, DAY_SECONDS)
