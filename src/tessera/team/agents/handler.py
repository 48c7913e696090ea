"""The base handler for coding tasks: prepare a worktree, run an agent in it and commit the result.

`saved` is the attempt's checkpoint, from which interrupted work continues. Its phase decides the next step.
The caller has read the task's change with `held_change.hold`. A handler reports the event `Submitted`, or
returns `Park` to wait for a person's answer, or `Release` to put the task back in its queue.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path
from typing import Any, ClassVar, Final

from tessera.agent_programs import PROGRAMS
from tessera.changes.change import Phase
from tessera.changes.problems import Kind, kind_of
from tessera.core.account_errors import ProgramError
from tessera.core.errors import InvalidRequest, NotFound, StaleLease, TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.task_addresses import is_reserved, recipient_of, reserved_address, team_of
from tessera.core.timestamps import rfc3339
from tessera.landing.lifecycle import agent_checkpoint, team_tasks
from tessera.landing.lifecycle.agent_checkpoint import (
    Asking,
    AwaitsFallback,
    Checkpoint,
    Committed,
    Facts,
    Report,
    Reported,
    Reporting,
    Step,
    Working,
    next_step,
)
from tessera.landing.lifecycle.held_change import change_of, held, inputs_of
from tessera.landing.lifecycle.team_tasks import leased_title
from tessera.landing.lifecycle.work import cut
from tessera.models import Budget, Lease
from tessera.repository import blockers, transcript
from tessera.repository.blockers import Blocked
from tessera.repository.config import Agents
from tessera.repository.git.command import GitError, GitKilled
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.permissions.rules import REFUSE, Request
from tessera.repository.processes import known_secrets
from tessera.repository.processes.launcher import CommandResult
from tessera.repository.sandbox import blocked_hosts
from tessera.repository.sandbox.blocked_hosts import HostsNeeded
from tessera.repository.sandbox.sandbox import denial_hint
from tessera.repository.transcript import MARGIN_CHARS
from tessera.repository.worker_spec import WorkerSpec
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.agents import agent_tools, attempts, prompts
from tessera.team.agents.agent_limits import AgentLimits
from tessera.team.agents.attempts import Attempts
from tessera.team.agents.budgets import budget_of, request_for_more
from tessera.team.agents.committing import results
from tessera.team.agents.daily_budget import Share
from tessera.team.agents.fallback import Chooser
from tessera.team.agents.launching import logins
from tessera.team.agents.launching.program_access import refresh_login
from tessera.team.agents.mailbox import Mailbox
from tessera.team.agents.permissions import Approvals
from tessera.worker import Context, Failed, Park, Release, Stopped, Unfit
from tessera.worker.outages import wait_out_outages
from tessera.worker.outcomes import HandOn

PROGRESS_CHARS_MAX: Final = 200
RELEASE_SECONDS_MAX: Final = 10  # short, because the user can end an account's pause early
_SILENT: Final = " and printed nothing"  # ends the error of a command without output
BUDGET_WAIT_SECONDS: Final = 1
POLL_SECONDS: Final = 1.0
TEAM_PROMPT_BYTES_MAX: Final = 24_000  # in the checkpoint, from which the reviewer gets it


@dataclass(frozen=True)
class Settings:
    """A task handler's configuration and dependencies, such as the repository and the clock."""

    spec: WorkerSpec
    repository: Repository
    workspaces: Workspaces
    limits: AgentLimits
    store_env: Mapping[str, str]  # variables with which a command finds the store
    say: Callable[[str], object]
    runtime: Runtime


class TaskHandler(ABC):
    """Gives each task a branch and a prepared worktree, runs an agent there, and commits the result."""

    rules: ClassVar[prompts.Rules]
    continues_work: ClassVar[bool] = True  # the agent can continue from the files of an interrupted attempt
    keeps_worktree: ClassVar[bool] = False  # the worktree stays while the task is parked or released

    def __init__(self, settings: Settings) -> None:
        assert settings.spec.agents is not None
        self._settings = settings
        self._block = settings.spec.agents
        self._chooser = Chooser(settings.limits, self._block, settings.spec.resumes, settings.say)
        self._repository = settings.repository
        self._workspaces = settings.workspaces
        self._say_once = cache(settings.say)
        self._announced: dict[str, str] = {}  # the last question of each running task
        self._attempts = Attempts(
            settings.repository, settings.workspaces, settings.say, self.continues_work, self._shared_worktree
        )

    async def __call__(self, lease: Lease, context: Context) -> Any:
        """Run an agent on a claimed task, and return the task's output.

        Return `Park` instead if the task must wait for a person's answer, or `Release` if it should go back
        to its queue.
        """
        wait_out_outages(context)
        secrets = known_secrets.of_worker(
            self._settings.spec, self._settings.runtime, self._settings.store_env
        )
        with transcript.attempt(context, await asyncio.to_thread(list, secrets)):
            try:
                return await self._outcome(lease, context)
            finally:
                await asyncio.to_thread(transcript.finish, context)

    async def _outcome(self, lease: Lease, context: Context) -> Any:
        """Run the attempt. Turn its errors into outcomes, and count its success or failure."""
        limits = self._settings.limits
        state = self._repository.clone.state
        try:
            await asyncio.to_thread(blocked_hosts.apply_answers, context, state)
            outcome = await self._attempt(lease, context)
        except GitKilled:
            return Release(1)
        except HostsNeeded as needed:
            return await asyncio.to_thread(blocked_hosts.ask, context, needed, state, self._settings.say)
        except Blocked as blocked:
            summary = f"blocked: {leased_title(context)}"
            return await asyncio.to_thread(blockers.report, context, blocked, summary, self._settings.say)
        except (GitError, Failed) as error:
            message = transcript.current().redact(str(error))
            limits.failed(lease.task_id, message)
            # A cause would be stored without this redaction.
            if isinstance(error, GitError):
                raise Failed(f"git: {message}") from None
            raise Failed(message, retry=error.retry) from None
        finally:
            limits.invalidate()
            self._announced.pop(lease.task_id, None)
        if not isinstance(outcome, Park | Release):
            limits.succeeded()
        return outcome

    # What subclasses provide or override

    @abstractmethod
    async def _work(
        self,
        context: Context,
        saved: Checkpoint,
        worktree: Worktree,
        prompt: str,
        budget: Budget,
        share: Share,
        approvals: Approvals,
    ) -> Report | Park | Request | None:
        """Run the agent on `prompt`. `budget` has the task's spending so far, and `share` the day's room.

        Returns:
            The agent's report if it finished or gave up. `Park` or a `Request` if it needs a person's answer.
            None if the task should go back to its queue.

        Raises:
            ProgramError: The agent program failed.
        """

    def _can_resume(self, saved: Checkpoint) -> bool:
        """Return True if this handler can resume the agent conversation recorded in `saved`."""
        return False

    def _block_of(self, saved: Checkpoint) -> Agents:
        """Return the settings that apply to the conversation in `saved`."""
        return self._block

    def _shared_worktree(self) -> Worktree | None:
        """Return the worktree that all of this handler's tasks share, or None if each gets its own."""
        return None

    # One lease

    async def _attempt(self, lease: Lease, context: Context) -> Any:
        """Resume the task's previous attempt if possible, or begin a new one, and work in its worktree."""
        change = change_of(context)
        if change.phase is Phase.TAKEN_OVER and not any(answer.input for answer in inputs_of(lease, change)):
            assert change.returned is not None
            return Park(
                f"Taken over on {change.returned.branch}. When it is ready, answer `land` or run: tessera"
                f" take-over {change.change_id} --done",
                input_schema={"enum": ["land"]},
                purpose="take_over",
            )
        previous = await asyncio.to_thread(lambda: agent_checkpoint.read(context.handover.checkpoint))
        awaited_answer = False
        prompt_notes = []
        if previous is not None:
            awaited_answer = previous.parks < lease.parks and not isinstance(previous.phase, Asking)
            prompt_notes = previous.take_answers(lease, context.handover.questions)
            if submission := await asyncio.to_thread(self._resubmission, context, previous):
                return submission
        resumed_worktree = None
        is_vacant = True
        if previous is not None and self._may_continue(previous):
            is_vacant = await attempts.wait_until_vacant(Path(previous.worktree.path))
            if is_vacant:
                resumed_worktree = await asyncio.to_thread(
                    self._attempts.resume, previous, lease, prompt_notes
                )
        choose = partial(self._chooser.choose, context, title=leased_title(context))
        # The worker keeps claiming while only the model of the assignment is paused.
        while_paused = Release(RELEASE_SECONDS_MAX) if change.assignment.model else Release()
        if previous is not None and resumed_worktree is not None:
            saved = previous
            worktree = resumed_worktree
            if not saved.has_result and not await asyncio.to_thread(choose, saved):
                return while_paused
        else:
            if previous is None:
                is_vacant = await attempts.wait_for_last_round(context)
            author = await asyncio.to_thread(attempts.author_of, context, self._repository)
            author = author if author and is_vacant and self._can_resume(author) else None
            choice = await asyncio.to_thread(choose, author)
            if not choice:
                return while_paused  # the last account was paused while this worker was claiming
            saved, worktree, prompt_notes = await asyncio.to_thread(
                self._attempts.begin, context, previous, choice, author
            )
        with attempts.occupying(worktree.path):
            return await self._work_in(
                context,
                saved,
                worktree,
                prompt_notes,
                is_resumed=resumed_worktree is not None,
                awaited_answer=awaited_answer,
            )

    def _resubmission(self, context: Context, previous: Checkpoint) -> HandOn | None:
        """Submit the work of an attempt whose worker has died after the commit, unless a message is new."""
        if not self._attempts.is_finished(previous, context.lease):
            return None
        if next_step(previous.phase, _facts(context, previous, None)) is Step.SUBMIT:
            return self._submit(context, previous)
        _return_to_agent(context, previous)
        return None

    async def _work_in(
        self,
        context: Context,
        saved: Checkpoint,
        worktree: Worktree,
        prompt_notes: list[str],
        *,
        is_resumed: bool,
        awaited_answer: bool,
    ) -> Any:
        """Prepare `worktree` and run the agent there. Remove it afterwards, unless the work will continue."""
        keep = False
        try:
            if is_resumed and awaited_answer:
                prompt_notes += await asyncio.to_thread(self._attempts.fast_forward, context, saved, worktree)
            prompt_notes += await asyncio.to_thread(
                self._attempts.prepare, context, saved, worktree, is_resumed
            )
            outcome = await self._advance(context, saved, worktree, prompt_notes, is_resumed=is_resumed)
            keeps_files = self.keeps_worktree or isinstance(saved.phase, AwaitsFallback)
            keep = keeps_files and isinstance(outcome, Park | Release)
            return outcome
        except (asyncio.CancelledError, GitKilled, Stopped, Blocked, StaleLease) as error:
            can_continue = saved.has_result or (self.keeps_worktree and bool(saved.session))
            keep = can_continue and saved.finished is None
            if keep and (context.lost or isinstance(error, StaleLease)):
                keep = await asyncio.to_thread(_will_continue, context, saved)
            if isinstance(error, HostsNeeded) and not saved.has_result:
                saved.phase = Asking(Request("fetch", f"network access to {', '.join(error.hosts)}"))
                await asyncio.to_thread(saved.save, context)
            raise
        finally:
            if not keep or self._shared_worktree() is not None:
                await asyncio.to_thread(
                    self._attempts.leave, worktree, saved, f"Unfinished: {leased_title(context)}"
                )

    async def _advance(
        self, context: Context, saved: Checkpoint, worktree: Worktree, notes: list[str], *, is_resumed: bool
    ) -> HandOn | Park | Release:
        """Take the attempt's steps until one of them ends the lease."""
        outcome: HandOn | Park | Release | None = None
        runs = 0
        while outcome is None:
            phase = saved.phase
            step = next_step(phase, await asyncio.to_thread(_facts, context, saved, worktree))
            match step, phase:
                case Step.SUBMIT, _:
                    outcome = await asyncio.to_thread(self._submit, context, saved)
                case Step.COMMIT, Reported():
                    await asyncio.to_thread(self._commit, context, saved, worktree, phase)
                case Step.CONCLUDE, Reporting():
                    outcome = await asyncio.to_thread(self._conclude, context, saved, worktree, phase.report)
                case _:
                    await asyncio.to_thread(_return_to_agent, context, saved)
                    await asyncio.to_thread(Mailbox(context, saved).limit_dialogue, runs)
                    prompt = await asyncio.to_thread(
                        self._prompt, context, saved, worktree, notes, is_resumed
                    )
                    outcome = await self._run_agent(context, saved, worktree, prompt)
                    runs += 1
                    is_resumed = True
                    notes = []
        return outcome

    def _may_continue(self, saved: Checkpoint) -> bool:
        """Return True if the attempt in `saved` can be continued instead of started over.

        That is the case if:

        - the agent is done, and only committing its work remains,
        - a fallback agent is due to take over, or
        - the agent's conversation can be resumed.
        """
        takes_over = isinstance(saved.phase, AwaitsFallback) and self._shared_worktree() is None
        return isinstance(saved.phase, Reported) or takes_over or self._can_resume(saved)

    async def _run_agent(
        self, context: Context, saved: Checkpoint, worktree: Worktree, prompt: str
    ) -> Park | Release | None:
        """Run the agent within its budgets. Return None unless that ends the lease."""
        budget = await asyncio.to_thread(budget_of, context, self._block_of(saved), is_shared=True)
        approvals = await asyncio.to_thread(
            Approvals, context.store, context.lease.task_id, change_of(context).since
        )
        over_budget = request_for_more(budget)
        if over_budget is not None and approvals.decision(over_budget) == REFUSE:
            raise Failed(
                f"the task's budget is used up, and a person denied the request to spend {over_budget.what}."
                " To allow more, raise `task_usd` or `task_tokens` under [[agents]]"
            )
        if over_budget is not None:
            return await asyncio.to_thread(self._ask, context, saved, over_budget)
        await asyncio.to_thread(refresh_login, self._workspaces, saved.program)
        watchdog = Watchdog(
            context, saved, self._block, leased_title(context), self._settings.runtime, self._settings.say
        )
        choice = self._chooser.choice_of(saved) or self._settings.limits.choices[0]
        share = await asyncio.to_thread(self._settings.limits.share, context.lease.queue, choice)
        if share is None:
            return Release(BUDGET_WAIT_SECONDS)
        try:
            with closing(share):
                async with watchdog.watching():
                    reply = await self._work(context, saved, worktree, prompt, budget, share, approvals)
        except Failed as failure:
            if note := await asyncio.to_thread(self._blocked_note, saved, worktree, str(failure)):
                raise Failed(f"{failure}{note}", retry=failure.retry) from None
            raise
        except Unfit as unfit:
            await asyncio.to_thread(self._blocked_note, saved, worktree, str(unfit))
            if not self._settings.spec.is_supervised or self._block.live:
                self._hint_at_sandbox(str(unfit))
                raise
            hint = "" if self._workspaces.sandbox is None else denial_hint(str(unfit))
            raise Blocked(Kind.PROGRAM, f"{unfit}{hint}") from unfit
        except ProgramError as error:
            if error.account_error is None or error.account_error.kind in ("login", "outage"):
                await asyncio.to_thread(self._blocked_note, saved, worktree, str(error))
            return await asyncio.to_thread(self._pause_or_fail, context, saved, error)
        if reply is None or not await asyncio.to_thread(team_tasks.is_held, context):
            return Release()  # the worker is stopping, or the agent has parked or split the task
        if isinstance(reply, Request):
            return await asyncio.to_thread(self._ask, context, saved, reply)
        saved.heard = saved.sent
        if await asyncio.to_thread(Mailbox(context, saved).has_unsent):
            await asyncio.to_thread(_return_to_agent, context, saved)
            return None
        return await asyncio.to_thread(self._conclude, context, saved, worktree, reply)

    def _prompt(
        self,
        context: Context,
        saved: Checkpoint,
        worktree: Worktree,
        prompt_notes: list[str],
        is_resumed: bool,
    ) -> str:
        saved.sent = saved.heard
        mailbox = Mailbox(context, saved, worktree)
        if saved.continues:
            return prompts.feedback(context, saved.worktree, [*prompt_notes, *mailbox.take()])
        if is_resumed and saved.session:
            return prompts.resumed([*prompt_notes, prompts.COMMANDS_STOPPED, *mailbox.take()])
        unfinished = [prompts.unfinished_work(saved.worktree)] if is_resumed else []
        return self._first_prompt(context, saved, worktree, [*unfinished, *prompt_notes])

    def _first_prompt(
        self, context: Context, saved: Checkpoint, worktree: Worktree, situation: list[str]
    ) -> str:
        """Return the prompt for a new conversation, with all messages to the task."""
        saved.sent = saved.heard = []  # a new conversation needs every message
        situation = [*situation, *Mailbox(context, saved, worktree).take_rest()]
        saved.team_prompt = cut(self._block.prompt, TEAM_PROMPT_BYTES_MAX)
        spec = self._settings.spec
        has_searches = agent_tools.has_searches(context)
        return prompts.first(
            context, saved, worktree, self.rules, spec, self._repository, situation, has_searches
        )

    # After the agent has run

    def _conclude(
        self, context: Context, saved: Checkpoint, worktree: Worktree, reply: Report | Park
    ) -> Park | None:
        """Make the task wait for a person, fail the attempt, or commit the agent's work."""
        if isinstance(reply, Park):
            self._workspaces.blocked_hosts(worktree, reply.reason).ask_if_named(
                "the agent asks", reply.reason
            )
            saved.save(context)
            self._settings.say(f"{blockers.NEEDS_ANSWER}: {leased_title(context)}: {reply.reason}")
            return reply
        if not reply.is_success:
            note = self._blocked_note(saved, worktree, reply.message)
            changes = worktree.digest_of_changes(saved.worktree.base)
            saved.phase = Working()
            saved.given_up = list(filter(None, {*saved.given_up, changes}))
            saved.save(context)
            raise Failed((reply.message or "the agent gave up without a reason") + note)
        claim = saved.query.claim if saved.query else Reported("")
        outcome = "done" if reply.outcome == "done" else claim.outcome
        self._commit(context, saved, worktree, Reported(reply.message or claim.answer, outcome))
        return None

    def _ask(self, context: Context, saved: Checkpoint, request: Request) -> Park:
        """Park the task (make it wait for input) until a person allows or refuses `request`."""
        saved.phase = Asking(request)
        saved.save(context)
        self._announce(context, request)
        return Park(request.question, None, request.answer_schema, request.purpose, request.subject)

    def _announce(self, context: Context, request: Request) -> None:
        """Print that a task needs an answer to `request`, unless the same question was just printed."""
        if self._announced.get(context.lease.task_id) != request.question:
            self._announced[context.lease.task_id] = request.question
            self._settings.say(f"{blockers.NEEDS_ANSWER}: {leased_title(context)}: {request.question}")

    def _blocked_note(self, saved: Checkpoint, worktree: Worktree, error: str) -> str:
        """Return a note on what the sandbox blocked. Raise `HostsNeeded` if that explains `error`."""
        optional = PROGRAMS[saved.program].optional_hosts if saved.program in PROGRAMS else ()
        blocked = self._workspaces.blocked_hosts(worktree, error).without(optional)
        blocked.ask_if_needed("the agent failed", "" if error.endswith(_SILENT) else error)
        return blocked.note

    def _hint_at_sandbox(self, error: str) -> None:
        """Print a hint if `error` suggests that the sandbox caused it. Each worker prints it once."""
        if self._workspaces.sandbox is not None and (hint := denial_hint(error)):
            self._say_once(f"hint: {hint.strip()}")

    def _pause_or_fail(self, context: Context, saved: Checkpoint, error: ProgramError) -> Release:
        """Handle an agent program's error. If waiting or a fallback helps, pause the account.

        Raises:
            Blocked: A person must log in or pay. A worker without a supervisor raises `Unfit` instead.
            Failed: The error counts against the task.
        """
        limits = self._settings.limits
        choice = self._chooser.choice_of(saved)
        assert choice is not None
        cause = error.account_error
        choices = self._chooser.choices(saved.requested_model, saved.requested_effort)
        has_fallback = cause is not None and limits.has_fallback(choice.scope_of(cause), choices)
        if cause and cause.remedy and not (cause.kind == "credit" and has_fallback):
            is_sandboxed = self._workspaces.sandbox is not None
            advice = logins.repair_advice(
                cause, saved.program, context.lease.queue, is_sandboxed=is_sandboxed
            )
            advice = transcript.current().redact(advice)
            if self._settings.spec.is_supervised:
                raise Blocked(Kind.PROGRAM, advice)
            raise Unfit(advice) from InvalidRequest(advice)
        logins.close_problem(context)
        seconds = limits.accounts.pause_after(cause, context.lease.task_id, choice, saved.program)
        if not seconds:
            raise Failed(transcript.current().redact(str(error)))
        wait_seconds = 0 if has_fallback else min(RELEASE_SECONDS_MAX, seconds)
        if wait_seconds < seconds and not isinstance(saved.phase, Reporting):  # a report needs no fallback
            saved.phase = AwaitsFallback()
            saved.save(context)
        return Release(wait_seconds)

    def _commit(self, context: Context, saved: Checkpoint, worktree: Worktree, result: Reported) -> None:
        run = partial(self._run_hook, context, worktree)
        context.shows_life(lambda: True)  # hooks and pushes have their own time limits
        results.finish(self._repository, worktree, context, saved, result, run, self._settings.say)

    def _run_hook(
        self, context: Context, worktree: Worktree, argv: list[str], **options: Any
    ) -> CommandResult:
        workspaces = self._workspaces
        workspaces.blocked_hosts(worktree)  # discard the hosts that were blocked before this hook
        result = workspaces.launcher(worktree).run(
            argv, timeout=workspaces.settings.timeout_seconds, should_stop=lambda: context.lost, **options
        )
        if result.ok:
            return result
        blocked = workspaces.blocked_hosts(worktree, result.output)
        blocked.ask_if_needed(f"the {options['label']} hook failed", result.output)
        return replace(result, output=result.output + blocked.note)

    def _submit(self, context: Context, saved: Checkpoint) -> HandOn:
        author = self._address_of(context, saved)
        return results.submission(
            self._repository, context, saved, author, can_land=self._settings.spec.lands
        )

    def _address_of(self, context: Context, saved: Checkpoint) -> str | None:
        """Return the recipient for an addressed task's further rounds. Another block's agent may have it."""
        if not is_reserved(recipient_of(held(context).task.labels) or ""):
            return None
        own_address = self._settings.spec.addresses[0]
        block = self._block_of(saved)
        return (
            own_address if block == self._block else reserved_address(block.executable, team_of(own_address))
        )


def _will_continue(context: Context, saved: Checkpoint) -> bool:
    """Return False if an interrupted attempt cannot be resumed: its round has ended, or it has failed."""
    try:
        found = context.store.code_change(context.lease.task_id, any_queue=True)
    except TesseraError as error:
        return not isinstance(error, NotFound)
    is_same_round = (found.task.task_id, found.change.round) == (
        context.lease.task_id,
        change_of(context).round,
    )
    return is_same_round and not found.has_ended and found.task.failures == saved.failures


def _was_stopped(context: Context) -> bool:
    """Return True if a person has cancelled the leased task, or has given it another round."""
    task = context.store.task(context.lease.task_id)
    if task.state == "leased" and task.attempts == context.lease.attempts:
        return False
    if task.state == "cancelled":
        return True
    return context.store.code_change(task.task_id, any_queue=True).change.round != change_of(context).round


def _facts(context: Context, saved: Checkpoint, worktree: Worktree | None) -> Facts:
    """Read what the next step of an attempt depends on."""
    if isinstance(saved.phase, Committed):  # that is saved, so `tessera tell` now refuses further messages
        return Facts(has_unread_messages=bool(Mailbox(context, saved).unread()))
    if isinstance(saved.phase, Reporting) and worktree:
        return Facts(changes=worktree.digest_of_changes(saved.worktree.base))
    return Facts()


def _return_to_agent(context: Context, saved: Checkpoint) -> None:
    """Discard any report or result, because the agent is about to run again."""
    if not isinstance(saved.phase, Working):
        saved.phase = Working()
        saved.save(context)


def progress_line(text: str) -> str:
    """Shorten `text` and redact its secrets, for use as a task's progress message."""
    return transcript.current().redact(text[:MARGIN_CHARS])[:PROGRESS_CHARS_MAX]


@dataclass
class Watchdog:
    """Watches one run of an agent. The time during which it waits for a person's answer does not count."""

    context: Context
    saved: Checkpoint
    block: Agents
    title: str
    runtime: Runtime
    say: Callable[[str], object]
    _volume: int = 0
    _idle_seconds: float = 0

    @asynccontextmanager
    async def watching(self) -> AsyncIterator[None]:
        """Watch during the `with` block. At the time limit, cancel the block and raise `Failed`."""
        try:
            async with asyncio.timeout(None) as limit:
                watcher = asyncio.ensure_future(self._watch(limit))
                yield
        except TimeoutError:
            if not limit.expired():
                raise
            raise Failed(
                f"the agent was stopped at its time limit of {self.block.timeout_seconds:g} s. To allow"
                " more, raise `timeout_seconds` under [[agents]]"
            ) from None
        finally:
            watcher.cancel()
            with suppress(TesseraError):  # the lease has ended
                if self._idle_seconds >= self.block.idle_seconds:
                    self._idle_seconds = 0
                    await asyncio.to_thread(self._poll, 0)
                if self.block.timeout_seconds:
                    await asyncio.to_thread(self.saved.save, self.context)

    async def _watch(self, limit: asyncio.Timeout) -> None:
        now_us = self.runtime.elapsed_us()
        while self.saved.seconds < (self.block.timeout_seconds or float("inf")):
            await asyncio.sleep(POLL_SECONDS)
            last_us, now_us = now_us, self.runtime.elapsed_us()
            with suppress(TesseraError):  # the next poll tries again
                await asyncio.to_thread(self._poll, (now_us - last_us) / SECOND_US)
        limit.reschedule(0)  # expire now

    def _poll(self, seconds: float) -> None:
        """Account for the `seconds` since the last poll, and raise or withdraw the idle flag."""
        context = self.context
        lease = self.context.lease
        output_size = transcript.current().volume
        if _was_stopped(context):
            context.progress("stopping")  # its heartbeat fails, so the agent is stopped without delay
        questions = context.store.questions(task_id=lease.task_id, open=True).questions
        problems = {kind_of(question): question for question in questions}
        awaits_person = None in problems  # an ordinary question has no kind of problem
        has_new_output = output_size != self._volume
        if has_new_output or not awaits_person:
            self.saved.seconds += seconds
        was_idle = self._idle_seconds >= self.block.idle_seconds
        self._idle_seconds = 0 if has_new_output or awaits_person else self._idle_seconds + seconds
        self._volume = output_size
        if self._idle_seconds < self.block.idle_seconds:
            if flag := problems.get(Kind.IDLE):
                context.store.answer(flag.question_id, None, withdraw=True)
        elif not was_idle:
            since_us = self.runtime.now_us() - int(self._idle_seconds * SECOND_US)
            text = f"{self.title}: no output from its agent since {rfc3339(since_us)[11:16]} UTC"
            context.ask(
                text,
                purpose="problem",
                subject={"kind": Kind.IDLE.value, "seconds": f"{self._idle_seconds:.0f}"},
            )
            self.say(f"idle: {text}. To see its last steps: tessera logs {change_of(context).change_id}")
