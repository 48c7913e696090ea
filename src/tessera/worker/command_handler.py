"""The handler behind `tessera work`: a command, carried out for one lease after another."""

from __future__ import annotations

import asyncio
import errno
import os
import signal
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

import click
import msgspec

from tessera.core.errors import InvalidRequest, StaleLease, TesseraError
from tessera.core.safe_text import shortened
from tessera.library import Tessera
from tessera.queue.models import Lease
from tessera.worker import Context, Failed, Release, Report, Unfit, reports
from tessera.worker.agent_runs import AgentRun, note
from tessera.worker.circuit_breaker import PAUSE_SECONDS, CircuitBreaker
from tessera.worker.program import CANNOT_RUN, Program, Verdict

GRACE_SECONDS: Final = 5  # between asking a command to end and killing it
LINE_CHARS: Final = 160  # of somebody else's words in a progress line
HINTS: Final = {
    errno.ENOEXEC: "; if it is a script, does it begin with #!/bin/sh (or another #! line)?",
    errno.ENOENT: "; if it is a script, is the program of its #! line installed?",
}
_Handler = Callable[[Lease, Context], Awaitable[Any]]


class Carry:
    """A handler that gives a lease to the command and answers with what the command said."""

    def __init__(
        self,
        command: tuple[str, ...],
        env: dict[str, str],
        *,
        text: bool = False,
        breaker: CircuitBreaker | None = None,
    ) -> None:
        """Without a `breaker`, every failure of the command is its task's."""
        self._command = command
        self._env = env
        self._text = text
        self._breaker = breaker

    async def __call__(self, lease: Lease, context: Context) -> Any:
        """The command's output; raises `Failed` with its last words if it has none."""
        return await self.run(lease, context, msgspec.json.encode(lease.brief) + b"\n")

    async def run(self, lease: Lease, context: Context, stdin: bytes, cwd: str | None = None) -> Any:
        """The same with another input than the brief, and in another folder."""
        with Program(self._command, stdin, msgspec.json.encode(lease), self._env_for(lease), cwd) as program:
            try:
                program.start()
            except OSError as error:  # the command's or this machine's fault, not the task's
                refusal = cannot_run(self._command[0], error)
                raise Unfit(refusal.detail) from refusal
            context.shows_life(program.has_printed)
            context.when_renewed(lambda renewed: program.tell_lease(msgspec.json.encode(renewed)))
            if not await self._ended_by_itself(program, context):
                return Release()
            verdict = await asyncio.to_thread(program.verdict, self._text)
        if verdict.warning:
            click.echo(f"{lease.task_id}: {verdict.warning}", err=True)
        if verdict.run is not None:
            with suppress(asyncio.CancelledError):  # the worker has to end: the answer is worth more
                await asyncio.to_thread(_note, context.store, context.lease, verdict.run, verdict.ok)
        if verdict.ok:
            if self._breaker is not None:
                self._breaker.succeeded()
            return verdict.output
        if self._breaker is not None and await self._is_spared(self._breaker, lease, context, verdict):
            return Release(PAUSE_SECONDS)
        raise Failed(verdict.error or "")

    @staticmethod
    async def _is_spared(breaker: CircuitBreaker, lease: Lease, context: Context, verdict: Verdict) -> bool:
        """Whether a failure is not the task's. Raises `Unfit` when the worker has to stop."""
        if verdict.setup is not None and not await asyncio.to_thread(_is_live, context.store, context.lease):
            return False  # the command has ended its lease by itself: what it printed is no output
        no_model = verdict.setup is not None and verdict.run is not None and verdict.run.reached_no_model
        breaker.failed(verdict.error if no_model else verdict.setup)  # `setup` has only its beginning
        if verdict.setup is None or not breaker.spares_tasks:
            return False
        says = verdict.setup
        if says in CANNOT_RUN.values():  # the shell's own words name the program
            says = f"{says}: {shortened(verdict.error or '', LINE_CHARS)}"
        if breaker.is_open:
            raise Unfit(breaker.reason(says)) from InvalidRequest(breaker.reason(says))
        click.echo(f"{lease.task_id} is given back without a failure: {says}", err=True)
        return True

    def _env_for(self, lease: Lease) -> dict[str, str]:
        return {
            **os.environ,
            **self._env,
            "TESSERA_TASK_ID": lease.task_id,
            "TESSERA_FENCING_TOKEN": str(lease.fencing_token),
            "TESSERA_QUEUE": lease.queue,
            "TESSERA_KIND": lease.kind,
            "TESSERA_WORKER": lease.worker,
            "TESSERA_ATTEMPT": str(lease.attempts),
        }

    @staticmethod
    async def _ended_by_itself(program: Program, context: Context) -> bool:
        """Wait for the command. When the worker stops, or the lease is lost (which comes as a cancellation),
        it is asked to end, and killed when the grace is over; at once when there is no time for grace.
        """
        loop, gone = asyncio.get_running_loop(), asyncio.Event()

        def tell() -> None:
            with suppress(RuntimeError):  # the loop has ended, and nobody waits any more
                loop.call_soon_threadsafe(gone.set)

        program.when_ended(tell)
        ended, told = asyncio.ensure_future(gone.wait()), asyncio.ensure_future(context.told())
        try:
            await asyncio.wait({ended, told}, return_when=asyncio.FIRST_COMPLETED)
            if ended.done():
                return True
            await _end(program, ended)
            return False
        except asyncio.CancelledError:
            if not context.stopping:
                await _end(program, ended)
            raise
        finally:
            ended.cancel()
            told.cancel()


def _note(store: Tessera, lease: Lease, run: AgentRun, ok: bool) -> None:
    """Note what an agent's run has used and cost. The work counts even if that cannot be noted."""
    try:
        note(store, lease, run, ok=ok)
    except StaleLease:  # the agent has handed in or back by itself: no lease is left to note it under
        pass
    except TesseraError as refusal:
        click.echo(f"{lease.task_id}: what the run cost is not noted: {refusal.code}: {refusal}", err=True)


def _is_live(store: Tessera, lease: Lease) -> bool:
    """Whether the lease is still held, as far as the store can tell."""
    try:
        store.heartbeat(lease.task_id, lease.fencing_token)
    except TesseraError:
        return False
    return True


def _own_end(store: Tessera, lease: Lease) -> str:
    """The word for how a holder has ended its lease, as far as the task still shows it."""
    with suppress(TesseraError):
        task = store.task(lease.task_id)
        if task.attempts == lease.attempts and task.parks > lease.parks:
            return reports.PARKED
        if task.attempts == lease.attempts and task.pending_children:
            return reports.SPLIT
    return reports.HANDED_BACK


async def _end(program: Program, ended: asyncio.Future[Any]) -> None:
    """Ask the command to end, and wait for it as long as the grace lasts. What is left, `Program` kills."""
    program.signal(signal.SIGTERM)
    await asyncio.wait({ended}, timeout=GRACE_SECONDS)


def cannot_run(program: str, error: OSError) -> TesseraError:
    """The refusal for a command that did not start. The error names the program when it is the program's."""
    if error.filename != program:
        return TesseraError(f"cannot run the command: {error}")
    hint = HINTS.get(error.errno or 0, "")
    return InvalidRequest(f"cannot run {program}: {error.strerror}{hint}")


class Lines:
    """What `tessera work` says on stderr: one line a lease."""

    def __init__(self, quiet: bool) -> None:
        self._quiet = quiet
        self._lost_claim: str | None = None
        self._holder = "command"
        self._own_ends: dict[tuple[str, int], str] = {}  # what agents have done, by task and attempt

    def of_agent(self, handler: _Handler) -> _Handler:
        """The same handler, whose agent is named in the lines if it has parked or split its task."""
        self._holder = "agent"

        async def watched(lease: Lease, context: Context) -> Any:
            outcome = await handler(lease, context)
            if isinstance(outcome, Release) and not context.stopping:
                word = await asyncio.to_thread(_own_end, context.store, lease)
                self._own_ends[lease.task_id, lease.attempts] = word
            return outcome

        return watched

    @property
    def result_lost(self) -> bool:
        """Whether a result could not be handed in, and no task that was claimed later was done."""
        return self._lost_claim is not None

    def settled(self, report: Report) -> None:
        """What became of a lease, unless it went as it should and nobody wants to hear of it."""
        if report.result_lost:
            self._lost_claim = report.lease.claimed_at
        elif report.word == reports.DONE and report.lease.claimed_at > (self._lost_claim or ""):
            self._lost_claim = None
        own_end = self._own_ends.pop((report.lease.task_id, report.lease.attempts), reports.HANDED_BACK)
        if not self._quiet or report.word in (reports.LOST, reports.FAILED):
            click.echo(self._line(report, own_end), err=True)

    def cannot_claim(self, trouble: TesseraError) -> None:
        """The store does not answer; the worker asks again."""
        click.echo(f"cannot claim now: {trouble.code}: {trouble}", err=True)

    def cannot_hand_in(self, lease: Lease, seconds: float) -> None:
        """The store does not take a result; the worker asks again."""
        click.echo(
            f"cannot hand in the result of {lease.task_id} now: the store does not answer. The worker tries"
            f" again for {seconds:.0f} s, as long as the lease lives, also after SIGTERM or Ctrl-C; a second"
            " signal loses the result",
            err=True,
        )

    def _line(self, report: Report, own_end: str) -> str:
        word = f"{own_end} by the {self._holder}" if report.word == reports.HANDED_BACK else report.word
        lease = report.lease
        line = f"{word}: {lease.task_id} ({lease.kind}, attempt {lease.attempts}, {report.seconds:.1f} s)"
        return f"{line}: {shortened(report.why, LINE_CHARS)}" if report.why else line
