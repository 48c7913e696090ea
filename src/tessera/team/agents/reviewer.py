"""Ask the reviewer agent for its verdict on a commit."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing
from functools import cache
from typing import Final

from tessera.changes.calls import call_in
from tessera.changes.reviews.verdicts import Verdict
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.system.temporary_directories import TemporaryDirectory
from tessera.landing.lifecycle import issue_messages, tasks
from tessera.landing.lifecycle.prompt_text import whole_request
from tessera.landing.lifecycle.work import split_brief
from tessera.landing.merging.candidate import Candidate
from tessera.landing.review.preview import Preview
from tessera.landing.review.reviewer import GaveUp, Limited, ReviewFailed
from tessera.library import Tessera
from tessera.repository import blockers, untrusted_files
from tessera.repository.blockers import Blocked, Kind
from tessera.repository.config import Agents
from tessera.repository.sandbox.sandbox import SandboxUnavailable
from tessera.repository.transcript import recording
from tessera.repository.worker_spec import WorkerSpec
from tessera.repository.workspace.workspaces import SCRATCH_PREFIX, Workspaces
from tessera.team.agents.agent_limits.accounts import Accounts
from tessera.team.agents.agent_limits.approvals import LimitApprovals
from tessera.team.agents.budgets import budget_of, request_for_more
from tessera.team.agents.costs.shares import Share
from tessera.team.agents.daily_budget import Allowance, is_subscription
from tessera.team.agents.handler import PROGRESS_CHARS_MAX
from tessera.team.agents.launching import missing_login
from tessera.team.agents.launching.choices import choices_of
from tessera.team.agents.read_only import starting
from tessera.team.agents.read_only.agent import Agent, AgentError, CannotRun, OverBudget, ShareUsedUp
from tessera.team.agents.reviewing import isolation, prompt
from tessera.team.agents.task_costs import ModelJob
from tessera.worker import Context

ANSWERS_MAX: Final = 3  # including the first
POLL_SECONDS: Final = 0.2
STARTED_POLLS: Final = 50  # after which a silent program counts as started
USAGE_POLLS: Final = 10  # between two records of the usage
BUDGET_WAIT_SECONDS: Final = 5.0
PAUSE_WAIT_SECONDS_MAX: Final = 30.0  # the user can end a longer pause
_OVER_BUDGET: Final = "The reviewer has spent its budget for one review."


class AgentReviewer:
    """Runs an agent program as the review stage's `Reviewer`.

    Attributes:
        name: The reviewer's display name, made from its agent program and model.
    """

    def __init__(
        self,
        block: Agents,
        spec: WorkerSpec,
        store: Tessera,
        workspaces: Workspaces,
        say: Callable[[str], object],
        runtime: Runtime,
    ) -> None:
        choice = choices_of(block)[0]
        self.name = str(choice)
        self._choice = choice
        self._block = block
        self._timeout_seconds = spec.review.timeout_seconds
        self._workspaces = workspaces
        self._runtime = runtime
        self._accounts = Accounts(store, say, runtime)
        self._approvals = LimitApprovals(store, spec.name, say, runtime)
        is_included = is_subscription(choice.name, choice.model)
        self._allowance = Allowance.of(spec, store, runtime, is_included=is_included)

    def seconds_until_available(self, queue: str) -> float:
        """Return the seconds to wait before the reviewer agent can run, or 0 if it can run now.

        The reviewer must wait while its account is at a usage limit, or while no budget is left for `queue`.
        """
        if seconds := self._choice.wait_seconds(self._accounts.paused()):
            return min(seconds, PAUSE_WAIT_SECONDS_MAX)
        return 0 if self._approvals.may_start(self._allowance, queue, has_work=True) else BUDGET_WAIT_SECONDS

    def review(
        self,
        candidate: Candidate,
        preview: Preview,
        save: Callable[[Verdict], object],
        poll: Callable[[], None],
    ) -> None:
        """Have the reviewer agent judge the trial merge `preview`, and pass its verdict to `save`."""
        context = candidate.context
        if request_for_more(budget_of(context, self._block)):  # by interrupted conversations
            raise GaveUp(_OVER_BUDGET)
        review_id = self._runtime.new_id("rv_")
        recorder = recording.current()
        recorder.add("notice", f"Review of {preview.review.short_commit} by {self.name}")
        try:
            request = self._prepare(candidate, preview, review_id)
            program = self._block.program and self._choice.name
            with closing(Share(self._allowance, candidate.task.queue, program, can_resume=False)) as share:
                if share.usd == 0:
                    raise Limited
                asyncio.run(self._run(context, preview, review_id, request, share, save, poll))
        except (CannotRun, SandboxUnavailable, OSError) as error:
            raise Blocked(Kind.PROGRAM, recorder.redact(f"the reviewer cannot start: {error}")) from error
        except ShareUsedUp as error:
            raise Limited from error
        except OverBudget as error:
            raise GaveUp(_OVER_BUDGET) from error
        except AgentError as error:
            self._blame_account(context, error)
            raise ReviewFailed(str(error)) from error

    def _prepare(self, candidate: Candidate, preview: Preview, review_id: str) -> str:
        """Prepare the review worktree, and return the reviewer's prompt.

        The setup command is not run, because it would execute the branch's code, which could tamper with the
        review.
        """
        git = self._workspaces.repository.clone.git
        worktree = preview.worktree
        onto = preview.review.onto
        worktree.reset(preview.merged)
        worktree.configure(is_sandboxed=self._workspaces.sandbox is not None)
        isolation.isolate(worktree, git, onto, preview.merged, self._block.runs)
        if preview.diff.limited(prompt.DIFF_CHARS_MAX).truncation:
            untrusted_files.remove(worktree.path, prompt.DIFF_FILE)
            untrusted_files.write(worktree.path, prompt.DIFF_FILE, prompt.numbered(preview.diff).encode())
        store = candidate.context.store
        brief, returned = split_brief(candidate.task.brief)
        lineage = tasks.lineage_of(store, candidate.task)
        returns = (split_brief(task.brief)[1] for task in lineage)
        reasons = (prompt.reason_for(each) for each in returns if each)
        comments = [note.text for note in issue_messages.received(store, candidate.task)]
        if call_in(brief).change:  # its lead may have corrected the task
            messages = issue_messages.all_messages(store, (task.task_id for task in lineage))
            comments = [*(note.text for note in messages), *(returned.requests if returned else ())]
        return prompt.first_prompt(
            review_id,
            preview.review,
            preview.diff,
            preamble=self._block.prompt,
            task="\n\n".join([whole_request(brief), *comments]),
            conventions=isolation.conventions(git, onto),
            earlier=list(dict.fromkeys(filter(None, reasons))),
        )

    async def _run(
        self,
        context: Context,
        preview: Preview,
        review_id: str,
        request: str,
        share: Share,
        save: Callable[[Verdict], object],
        poll: Callable[[], None],
    ) -> None:
        redact = recording.current().redact

        has_started = cache(lambda: blockers.resolve(context))
        await asyncio.to_thread(blockers.resolve, context, keep=Kind.PROGRAM)

        def report(line: str) -> None:
            has_started()
            context.progress(redact(f"{self.name} is reviewing: {line.strip()}")[:PROGRESS_CHARS_MAX])

        with TemporaryDirectory(SCRATCH_PREFIX) as scratch:
            context.progress(f"{self.name} is reviewing")
            agent = starting.start_agent(
                self._block,
                share,
                self._workspaces,
                preview.worktree,
                scratch,
                report,
                isolation.without_store(),
            )
            jobs = _Jobs(context, agent)
            status = "incomplete"
            conversation = asyncio.ensure_future(_converse(agent, review_id, request))
            try:
                await self._wait(conversation, context, jobs, poll)
                save(conversation.result())
                status = "completed"
            finally:
                conversation.cancel()
                await asyncio.gather(conversation, return_exceptions=True)
                await agent.close()
                jobs.note(status)

    async def _wait(
        self, conversation: asyncio.Future[Verdict], context: Context, jobs: _Jobs, poll: Callable[[], None]
    ) -> None:
        deadline_us = self._runtime.elapsed_us() + self._timeout_seconds * SECOND_US
        polls = 0
        while not (await asyncio.wait({conversation}, timeout=POLL_SECONDS))[0]:
            context.check()
            poll()
            if self._runtime.elapsed_us() >= deadline_us:
                raise GaveUp(f"The reviewer did not finish within {self._timeout_seconds:g} seconds.")
            polls = polls + 1
            if polls == STARTED_POLLS:
                await asyncio.to_thread(blockers.resolve, context)
            if polls % USAGE_POLLS == 0:
                await asyncio.to_thread(jobs.note, "in_progress")

    def _blame_account(self, context: Context, error: AgentError) -> None:
        """Raise `Blocked` or `Limited` if the reviewer's account or its provider has caused `error`."""
        cause = error.account_error
        if cause and cause.remedy:
            is_sandboxed = self._workspaces.sandbox is not None
            advice = missing_login.repair_advice(
                cause, self._choice.name, context.lease.queue, is_sandboxed=is_sandboxed
            )
            raise Blocked(Kind.PROGRAM, f"the reviewer cannot start: {advice}") from error
        if self._accounts.pause_after(cause, context.lease.task_id, self._choice, "the reviewer"):
            raise Limited from error


class _Jobs:
    """Records the reviewer agent's token usage and cost in the store, under the current task."""

    def __init__(self, context: Context, agent: Agent) -> None:
        self._context = context
        self._agent = agent
        self._jobs: dict[str, ModelJob] = {}  # by session

    def note(self, status: str) -> None:
        for run in self._agent.runs:
            self._jobs.setdefault(run.session, ModelJob(self._context)).note(run, status)


async def _converse(agent: Agent, review_id: str, request: str) -> Verdict:
    problem = ""
    for _ in range(ANSWERS_MAX):
        await agent.ask(request)
        try:
            return prompt.verdict_in(review_id, recording.current().redact(agent.answer))
        except ValueError as error:
            problem = str(error)
            request = prompt.correction_prompt(review_id, problem)
    raise GaveUp(f"The reviewer gave no readable verdict in {ANSWERS_MAX} answers: {problem}.")
