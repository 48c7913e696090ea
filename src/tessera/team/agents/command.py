"""Use a plain command as an agent. It reads the prompt on stdin and prints its answer.

While it runs, the costs that it records in the store (as *model jobs*) are charged to its `Share` of the
daily budget. `saved` is the attempt's checkpoint.
"""

from __future__ import annotations

import asyncio
import os
import shlex
from collections.abc import Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO, Any, Final, cast

from tessera.agent_programs import PROGRAMS
from tessera.changes.usage import total_of
from tessera.core.account_errors import AccountError, ProgramError
from tessera.core.errors import TesseraError
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_items
from tessera.core.system.child_process import ChildProcess, Stream
from tessera.core.system.temporary_directories import TemporaryDirectory
from tessera.landing.lifecycle.agent_checkpoint import Checkpoint, Report
from tessera.landing.lifecycle.held_change import change_of
from tessera.queue.limits.models import Budget
from tessera.repository import blockers, transcript
from tessera.repository.git.worktree import Worktree
from tessera.repository.sandbox.policy import Access
from tessera.repository.workspace.workspaces import SCRATCH_PREFIX
from tessera.team.agents import prompts
from tessera.team.agents.agent_tools import ToolSocket
from tessera.team.agents.daily_budget import Share
from tessera.team.agents.handler import Settings, TaskHandler
from tessera.team.agents.launching.program_access import (
    locate_programs,
    locate_programs_in_shell,
    program_access,
)
from tessera.team.agents.permissions import Approvals
from tessera.team.agents.turn_ending import Ending
from tessera.worker import Context, Failed, Park, Release
from tessera.worker.circuit_breaker import CircuitBreaker
from tessera.worker.command_handler import CommandHandler

POLL_SECONDS_MIN: Final = 0.2
POLL_SECONDS_MAX: Final = 5.0
BACKOFF: Final = 1.1  # so the delay is about a tenth of the time since the last report


class ShellCommandHandler(TaskHandler):
    """Runs the worker's configured command as the agent, once for each lease."""

    rules = prompts.FOR_COMMANDS
    continues_work = False

    def __init__(self, settings: Settings, breaker: CircuitBreaker | None) -> None:
        super().__init__(settings)
        self._breaker = breaker

    async def _work(
        self,
        context: Context,
        saved: Checkpoint,
        worktree: Worktree,
        prompt: str,
        budget: Budget,
        share: Share,
        approvals: Approvals,
    ) -> Report | Park | None:
        launcher = self._workspaces.launcher(worktree)
        argv, command_access = self._command_in(worktree)
        saved.exit_decides = not self._repository.landing.gates
        ending = await asyncio.to_thread(Ending, context, saved, worktree)
        await asyncio.to_thread(ending.begin)
        recorder = transcript.current()
        recorder.add("prompt", prompt)
        recorder.add("command", shlex.join(self._settings.spec.argv) or self._block.runs)
        with (
            TemporaryDirectory(SCRATCH_PREFIX) as scratch,
            ToolSocket(scratch) as tools,
            tools.serving(context),
            program_access(self._workspaces, worktree, saved.program, model=saved.model) as granted,
        ):
            env = await asyncio.to_thread(tools.environment, launcher, self._settings.store_env)
            env |= granted.env
            env |= {"TESSERA_MODEL": saved.model} if saved.model else {}
            choice = self._chooser.choice_of(saved)
            env |= {"TESSERA_EFFORT": choice.effort} if choice and choice.effort else {}
            handler = CommandHandler(
                argv,
                env,
                text=True,
                truncate=True,
                breaker=self._breaker,
                warn=self._settings.say,
                redact=recorder.redact,
            )
            handler.after_success = ending.await_jobs
            handler.on_account_error = partial(_raise_account_error, saved.program)
            try:
                start = partial(self._start, worktree, tools.access + granted.access + command_access)
                command = handler.run(context.lease, context, f"{prompt}\n".encode(), start, _recorded)
                answer = await _run_within_budget(share, context, command)
            except Failed as failure:
                await asyncio.to_thread(blockers.resolve, context)
                self._hint_at_sandbox(str(failure))
                raise
            finally:
                await asyncio.to_thread(launcher.end_processes)
        if isinstance(answer, Release):
            return None
        await asyncio.to_thread(blockers.resolve, context)
        if change_of(context).assignment.keeps_branch:  # only messages reach a workflow's stream
            recorder.add("message", f"{answer}\n")
        return await asyncio.to_thread(ending.after_command, cast("str", answer))

    def _command_in(self, worktree: Worktree) -> tuple[tuple[str, ...], Access]:
        """Return the agent's command line, and the sandbox access needed to read its program files."""
        if not self._settings.spec.argv:
            line, access = locate_programs_in_shell(self._block.runs, self._workspaces, worktree)
            return ("/bin/sh", "-c", line), access
        program, *args = self._settings.spec.argv
        program = os.path.abspath(program) if os.sep in program else program
        argv, access = locate_programs((program, *args), self._workspaces, worktree)
        return tuple(argv), access

    def _start(
        self,
        worktree: Worktree,
        access: Access,
        argv: Sequence[str],
        *,
        env: Mapping[str, str],
        **streams: Stream,
    ) -> ChildProcess:
        """Start the agent's command in `worktree`, and let it read `$TESSERA_LEASE_FILE`.

        That file describes the current lease and is replaced at each renewal. A sandbox that mounted only the
        file would keep showing the old version, so the file's whole directory is made readable.
        """
        access += Access(read=(Path(env["TESSERA_LEASE_FILE"]).parent,))
        return self._workspaces.launcher(worktree, access).start(argv, env=env, **streams)


def _raise_account_error(program: str, error: AccountError) -> None:
    """Raise an error of the provider's account, unless it may concern a script's own login or request."""
    if program in PROGRAMS or not error.is_ambiguous:
        raise ProgramError(error.message, error)


@contextmanager
def _recorded(process: ChildProcess, files: tuple[IO[bytes], IO[bytes]]) -> Iterator[None]:
    """Context manager that adds a command's stdout, stderr and exit code to the transcript."""
    recorder = transcript.current()
    with recorder.stream("output", file=files[0]), recorder.stream("output", file=files[1]):
        yield
    if process.wait(0):
        recorder.add_exit(process.exit_code())


async def _run_within_budget(share: Share, context: Context, command: Coroutine[Any, Any, Any]) -> Any:
    """Return the outcome of `command`, or `Release` if it was stopped for lack of budget."""
    running = asyncio.ensure_future(command)
    must_stop = False
    seconds = POLL_SECONDS_MIN
    try:
        while not (await asyncio.wait({running}, timeout=seconds))[0]:
            if must_stop:  # only now, because a command often exits right after its last report
                return Release()
            before = share.charged
            must_stop = await asyncio.to_thread(_charge, share, context)
            seconds = (
                min(seconds * BACKOFF, POLL_SECONDS_MAX) if share.charged == before else POLL_SECONDS_MIN
            )
        return running.result()
    except asyncio.CancelledError:
        running.cancel()
        return await running  # during a shutdown, a command that has finished keeps its result
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        await asyncio.to_thread(_charge, share, context)


def _charge(share: Share, context: Context) -> bool:
    """Charge the costs that the command has recorded under this lease. Return True if it must stop.

    A stopped command starts over. So it is not stopped for a single, completed model call. Nor is it stopped
    before it has spent more than its earlier attempts, or it might never finish.
    """
    lease = context.lease
    with suppress(TesseraError):
        of_all_rounds = all_items(context.store.jobs, lease.task_id, limit=PAGE_MAX)
        jobs = [job for job in of_all_rounds if job.created_at >= change_of(context).since]
        current_jobs = [job for job in jobs if job.fencing_token == lease.fencing_token]
        used = total_of((job.cost_usd, job.usage) for job in current_jobs)
        earlier = total_of((job.cost_usd, job.usage) for job in jobs if job not in current_jobs)
        billed_statuses = [job.status for job in current_jobs if job.cost_usd or job.usage]
        exceeds_earlier = used.usd > earlier.usd or used.tokens > earlier.tokens
        return share.report(used.usd, used.tokens) and exceeds_earlier and billed_statuses != ["completed"]
    return False
