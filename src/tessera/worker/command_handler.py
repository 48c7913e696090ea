"""Run an external command for each task. This is the handler behind `tessera work`.

`Briefing` adds a task's context, such as instructions, notes and answers, to the command's standard input.
The claim supplies the latest of these as the lease's *handover*. A task's input is its *brief*, and a
`Verdict` is the result that the command's exit code and output amount to.
"""

from __future__ import annotations

import asyncio
import errno
import json
import re
import signal
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext, suppress
from pathlib import Path, PurePath
from typing import IO, Any, Final, NamedTuple

import msgspec

from tessera.agent_programs import program_of
from tessera.api.prompt_sections import indented, section
from tessera.core import running_labels, text_tasks
from tessera.core.account_errors import AccountError
from tessera.core.errors import InvalidRequest, NotFound, StaleLease, TesseraError
from tessera.core.limits import PAGE_MAX, QUESTIONS_WITH_LEASE_MAX, TRANSCRIPT_ENTRY_BYTES_MAX
from tessera.core.paging import all_items
from tessera.core.system.child_process import ChildProcess
from tessera.core.system.temporary_directories import sweep
from tessera.core.text.safe_text import shortened
from tessera.library import Tessera
from tessera.queue.lifecycle.handover import NOTES_WITH_LEASE_MAX
from tessera.queue.models import Instructions, Lease, Note, Outcome, Question
from tessera.worker import failures, reports
from tessera.worker.agent_runs import AgentRun, record_job
from tessera.worker.circuit_breaker import PAUSE_SECONDS, AgentAccount, CircuitBreaker
from tessera.worker.context import Context
from tessera.worker.outcomes import Failed, Release, Unfit
from tessera.worker.program import (
    CANNOT_RUN,
    SCRATCH_PREFIX,
    CommandLimits,
    Program,
    Start,
    Stop,
    Verdict,
    start_here,
)
from tessera.worker.worker import Shutdown, Worker

GRACE_SECONDS: Final = 5  # between SIGTERM and SIGKILL
SIGNAL_SECONDS: Final = 0.5  # by which a signal to every process may reach the worker later
_SIGNAL_CODES: Final = {
    code for each in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM) for code in (-each, 128 + each)
}
LINE_CHARS: Final = 160  # longest excerpt of a command's error in a progress line
HINTS: Final = {
    errno.ENOEXEC: "; if it is a script, check that it starts with a #! line such as #!/bin/sh",
    errno.ENOENT: "; if it is a script, check that the interpreter in its #! line is installed",
}
Watch = Callable[[ChildProcess, tuple[IO[bytes], IO[bytes]]], AbstractContextManager[object]]
# The command may have a prompt of its own, such as "Translate this:", which must not apply to the notes.
_NOTES: Final = "Notes on this task (not part of the text above)"
_LAUNCHERS: Final = {
    *("env", "exec", "nice", "nohup", "time", "timeout", "caffeinate"),
    *("npx", "bunx", "sh", "bash", "zsh"),
}
_LAUNCHER_ARGUMENT: Final = re.compile(r"-|\d|\w+=")
_PACKAGE_SUFFIX: Final = re.compile(r"(-code|-cli|-ai)?(@[^/]+)?$")  # as in @anthropic-ai/claude-code@latest


class Unattended(NamedTuple):
    """What lets a worker's commands run without anybody watching."""

    limits: CommandLimits
    account: AgentAccount
    shutdown: Shutdown


class CommandHandler:
    """A handler that runs a command for each lease and returns the command's output."""

    def __init__(
        self,
        command: tuple[str, ...],
        env: dict[str, str],
        *,
        text: bool = False,
        truncate: bool = False,
        breaker: CircuitBreaker | None = None,
        warn: Callable[[str], object] = reports.log.warning,
        redact: Callable[[str], str] = str,
        briefing: Briefing | None = None,
        unattended: Unattended | None = None,
    ) -> None:
        """Create the handler.

        Args:
            command: The program and its arguments.
            env: Extra environment variables for the command.
            text: Return stdout as a string instead of parsing it as JSON.
            truncate: With `text`, keep only the end of a long stdout instead of failing the task.
            breaker: Keeps setup problems, such as a missing program, from using up the tasks' attempts. If
                None, every failure counts against the task.
            warn: Receives messages for the user.
            redact: Removes secrets from errors.
            briefing: Adds notes and other context after the task's input.
            unattended: The protections of `tessera work`. A team has its own.
        """
        self._command = command
        self._env = env
        self._text = text
        self._truncate = truncate
        self._breaker = breaker
        self._warn = warn
        self.after_success: Callable[[int], None] | None = None  # gets the process group before it is killed
        self.on_account_error: Callable[[AccountError], None] | None = None  # may raise its own exception
        self._redact = redact
        self._has_kept_text = False
        self._briefing = briefing
        self._unattended = unattended

    async def __call__(self, lease: Lease, context: Context) -> Any:
        """Run the command with the task's input (`brief`) on stdin, and return the command's output.

        A task that was enqueued as text gets that text, and its output is text too.
        Raise `Failed` if the command fails.
        """
        words = text_tasks.words_of(lease.brief, lease.labels)
        stdin = msgspec.json.encode(lease.brief) if words is None else words.encode()
        stdin = stdin.removesuffix(b"\n") + b"\n"
        if self._briefing:
            stdin = await asyncio.to_thread(self._briefing.added_to, stdin, lease, context)
        return await self.run(lease, context, stdin)

    async def run(
        self,
        lease: Lease,
        context: Context,
        stdin: bytes,
        start: Start = start_here,
        watch: Watch = lambda *_: nullcontext(),
    ) -> Any:
        """Run the command with the given stdin, and return its output.

        `start` creates the process. `watch` returns a context manager that is active while the process runs.
        """
        unattended = self._unattended
        if unattended and (unattended.account.pause_seconds() or unattended.account.problem):
            return Release(reason="the worker is paused")  # its claim was already under way
        env = self._env | lease_environment(lease)
        is_text = self._text or text_tasks.is_text(lease.labels)
        with Program(self._command, stdin, msgspec.json.encode(lease), env, start) as program:
            try:
                process = program.start()
            except OSError as error:  # a problem with the command or this machine, not with the task
                cause = cannot_run(self._command[0], error)
                raise Unfit(cause.detail) from cause
            context.shows_life(program.has_printed)
            context.when_renewed(lambda renewed: program.update_lease_file(msgspec.json.encode(renewed)))
            with watch(process, program.output_files):
                stopped = await self._wait_for_exit(program, process, context)
                if isinstance(stopped, Failed):
                    raise _with_last_output(stopped, program)
                if stopped or await self._was_shut_down(process):
                    return Release()
                if self.after_success is not None and process.exit_code() == 0:
                    await asyncio.to_thread(self.after_success, process.pid)
            verdict = await asyncio.to_thread(
                program.verdict,
                is_text,
                truncate=self._truncate,
                redact=lambda text: failures.redacted(self._redact(text), lease.brief),
            )
        if verdict.run is not None:
            with suppress(asyncio.CancelledError):  # during shutdown, the result matters more than its cost
                await asyncio.to_thread(
                    self._record_cost, context.store, context.lease, verdict.run, verdict.ok
                )
        if verdict.is_not_json and not self._has_kept_text:
            self._has_kept_text = True
            self._warn(f"{lease.task_id}: stdout is not JSON that can be stored, so the result is its text")
        breaker = self._breaker
        if verdict.ok:
            if breaker is not None:
                breaker.succeeded()
            if unattended:
                unattended.account.succeeded(lease.task_id)
            return verdict.output
        if problem := verdict.account_error:
            if self.on_account_error is not None:
                self.on_account_error(problem)
            if unattended and problem.kind == "outage" and context.held_lease.has_slept:
                return Release(PAUSE_SECONDS, reason="its connection was lost while the machine slept")
            if unattended and (release := await unattended.account.excuse(problem, context)):
                return release
        context._attempt.rejected_output = _in_parts(verdict.rejected)
        if breaker is not None and await self._is_spared(breaker, lease, context, verdict):
            return Release(PAUSE_SECONDS)
        raise Failed(verdict.error or "", retry=verdict.retry)

    async def _is_spared(
        self, breaker: CircuitBreaker, lease: Lease, context: Context, verdict: Verdict
    ) -> bool:
        """Return True if the command's failure is blamed on the worker's setup instead of on the task.

        Raise `Unfit` if there have been so many setup failures that the worker must stop.
        """
        if verdict.setup is not None and not await asyncio.to_thread(_is_live, context.store, context.lease):
            return False  # the command ended the lease itself
        no_model = verdict.setup is not None and verdict.run is not None and verdict.run.reached_no_model
        breaker.failed(verdict.error if no_model else verdict.setup)  # `setup` is truncated
        if verdict.setup is None or not breaker.spares_tasks:
            return False
        cause = verdict.setup
        if cause in CANNOT_RUN.values():  # the shell's message names the program
            cause = f"{cause}: {shortened(verdict.error or '', LINE_CHARS)}"
        if breaker.is_open:
            raise Unfit(breaker.reason(cause)) from InvalidRequest(breaker.reason(cause))
        self._warn(f"released {lease.task_id} without counting a failure: {cause}")
        return True

    def _record_cost(self, store: Tessera, lease: Lease, run: AgentRun, ok: bool) -> None:
        """Record an agent run's usage and cost. A failure to record them does not fail the task."""
        try:
            record_job(store, lease, run, ok=ok)
        except StaleLease:  # the agent ended the lease itself, and recording a cost needs a live one
            pass
        except TesseraError as error:
            self._warn(f"{lease.task_id}: could not record the cost of the run: {error.code}: {error}")

    async def _wait_for_exit(
        self, program: Program, process: ChildProcess, context: Context
    ) -> Failed | Release | None:
        """Wait for the command to exit. Return the attempt's outcome if it had to be terminated.

        If it exceeds a limit, the lease is lost or the worker starts shutting down, the command gets SIGTERM,
        and SIGKILL after `GRACE_SECONDS`. The worker can cut that wait short during shutdown by cancelling
        this coroutine.
        """
        ended = asyncio.ensure_future(process.wait_async())
        stop: Stop = asyncio.get_running_loop().create_future()
        futures: list[asyncio.Future[Any]] = [ended, stop, asyncio.ensure_future(context.told())]
        silence = None
        if self._unattended:
            limits = self._unattended.limits
            silence = limits.silence_report(program, context.held_lease)
            futures.append(asyncio.ensure_future(limits.enforce(program, context.held_lease, stop)))
            futures.append(asyncio.ensure_future(silence.watch()))
        try:
            await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)
            if ended.done():
                return None
            await process.stop_async(GRACE_SECONDS)
            program.may_be_cut_off()  # its files may have cut off another command's
            return stop.result() if stop.done() else Release()
        except asyncio.CancelledError:
            if not context.stopping:
                await process.stop_async(GRACE_SECONDS)
            raise
        finally:
            for future in futures:
                future.cancel()
            if silence:
                with suppress(asyncio.CancelledError):  # during shutdown, the result matters more
                    await silence.close()

    async def _was_shut_down(self, process: ChildProcess) -> bool:
        """Return True if the signal that is stopping the worker has also ended the command."""
        if self._unattended is None or process.exit_code() not in _SIGNAL_CODES:
            return False
        if not self._unattended.shutdown.signals:
            await asyncio.sleep(SIGNAL_SECONDS)
        return bool(self._unattended.shutdown.signals)


def _in_parts(text: str) -> tuple[str, ...]:
    size = TRANSCRIPT_ENTRY_BYTES_MAX // 4
    return tuple(text[start : start + size] for start in range(0, len(text), size))


def _with_last_output(failure: Failed, program: Program) -> Failed:
    output = program.last_output()
    text = f"{failure}. Its last output:\n{output}" if output else str(failure)
    return Failed(text, retry=failure.retry)


def run_worker(worker: Worker, shutdown: Shutdown | None = None, *, once: bool, drain: bool) -> None:
    """Run a worker as the main job of this process.

    Temporary directories left by killed workers are removed first. On SIGUSR1, the worker finishes its
    running tasks and exits. Raises `TesseraError` if a handler reports that the worker is unusable, for
    example because a program is missing.
    """
    sweep(SCRATCH_PREFIX)
    worker._shutdown = shutdown or worker._shutdown
    with ExitStack() as stack:
        if threading.current_thread() is threading.main_thread():
            previous = signal.signal(signal.SIGUSR1, lambda *_: worker.finish() or sys.exit(0))
            stack.callback(signal.signal, signal.SIGUSR1, previous)
        try:
            worker.run(once=once, drain=drain)
        except Unfit as unfit:
            cause = unfit.__cause__  # carries the error code
            raise cause if isinstance(cause, TesseraError) else TesseraError(str(unfit)) from unfit


def lease_environment(lease: Lease) -> dict[str, str]:
    """Return the environment variables that identify a command's task and lease."""
    return {
        "TESSERA_TASK_ID": lease.task_id,
        "TESSERA_FENCING_TOKEN": str(lease.fencing_token),
        "TESSERA_QUEUE": lease.queue,
        "TESSERA_KIND": lease.kind,
        "TESSERA_WORKER": lease.worker,
        "TESSERA_ATTEMPT": str(lease.attempts),
        running_labels.VARIABLE: running_labels.text_of(lease.labels or {}),
    }


def store_environment(url: str, key_file: str | None) -> dict[str, str]:
    """Return the environment variables that let a command use the worker's store and API key.

    Paths are made absolute, so that they are valid in any working directory.
    """
    env = {"TESSERA_STORE": url if "://" in url else str(Path(url).absolute())}
    return env if key_file is None else {**env, "TESSERA_KEY_FILE": str(Path(key_file).absolute())}


def _is_live(store: Tessera, lease: Lease) -> bool:
    """Return True if a heartbeat confirms that the lease is still held."""
    try:
        store.heartbeat(lease.task_id, lease.fencing_token)
    except TesseraError:
        return False
    return True


def how_holder_ended(store: Tessera, lease: Lease) -> str:
    """Find out how an agent ended `lease` without submitting a result.

    Returns "parked" if the task now waits for input, "split" if it waits for child tasks, and "handed back"
    otherwise.
    """
    with suppress(TesseraError):
        task = store.task(lease.task_id)
        if task.attempts == lease.attempts and task.parks > lease.parks:
            return reports.PARKED
        if task.attempts == lease.attempts and task.pending_children:
            return reports.SPLIT
    return reports.HANDED_BACK


def cannot_run(program: str, error: OSError) -> TesseraError:
    """Return the error for a command that failed to start.

    If `program` itself is missing or not executable, the message names it and may add a hint. Other causes
    get a generic message.
    """
    if error.filename != program:
        return TesseraError(f"cannot run the command: {error}")
    hint = HINTS.get(error.errno or 0, "")
    return InvalidRequest(f"cannot run {program}: {error.strerror}{hint}")


def starts_agent(command: Sequence[str]) -> bool:
    """Return True if a command starts an agent program, directly or through a launcher such as `timeout`."""
    word = _launched(command)
    names = (word, word.split()[0]) if word else ()  # the latter for a shell's command line
    return any(program_of([_PACKAGE_SUFFIX.sub("", name)]) for name in names)


def agent_reads_input(command: Sequence[str]) -> bool:
    """Return True if a command's standard input goes to an agent program, and not to a subshell."""
    word = _launched(command)
    return starts_agent(command) and "$(" not in word and "`" not in word


def _launched(command: Sequence[str]) -> str:
    """Return a command's first word after any launchers and their arguments, or an empty string."""
    for word in filter(str.strip, command):
        if not _LAUNCHER_ARGUMENT.match(word) and PurePath(word).name not in _LAUNCHERS:
            return word
    return ""


class Briefing:
    """The text that follows a task's input. What its lease's handover lacks is read from the store."""

    def __init__(self, command: Sequence[str]) -> None:
        self._reads_messages = "--input-format stream-json" in " ".join(command).replace("=", " ")
        self._instructions: dict[tuple[str, str | None, int], str] = {}  # by queue, kind and version
        self._queue_notes: dict[str, list[Note]] = {}

    def added_to(self, stdin: bytes, lease: Lease, context: Context) -> bytes:
        """Return a command's input with its task's context. This may block."""
        store = context.store
        handover = lease.handover or context.handover
        on_queue = self._notes_on_queue(store, [each for each in handover.notes if not each.task_id])
        on_task = _notes_on_task(store, lease, [each for each in handover.notes if each.task_id])
        sections = {
            "Instructions": [self._text_of(each, context) for each in handover.instructions],
            "Notes on all tasks of this queue": [each.text for each in on_queue],
            "Results of this task's subtasks": [_result(store, each) for each in lease.children],
            "Results of the tasks that this one depends on": [
                _result(store, each) for each in lease.dependencies
            ],
            "Questions that this task has asked": [
                *map(_exchange, _questions(store, lease, handover.questions))
            ],
            _NOTES: [each.text for each in on_task],
        }
        text = "".join(
            f"\n{section(name, map(indented, items))}\n" for name, items in sections.items() if items
        )
        if text and self._reads_messages:
            with suppress(ValueError, LookupError, TypeError):  # the program reports an invalid message
                return _in_last_message(stdin, text)
        return stdin + text.encode()

    def _text_of(self, instructions: Instructions, context: Context) -> str:
        """Return the text of instructions. A claim has it only the first time for each worker's name."""
        key = instructions.queue, instructions.kind, instructions.version
        if instructions.text is not None:
            self._instructions[key] = instructions.text
        elif key not in self._instructions:  # an earlier process had this name
            current = context.handover.instructions
            self._instructions[key] = "".join(
                each.text or "" for each in current if each.kind == instructions.kind
            )
        return self._instructions[key]

    def _notes_on_queue(self, store: Tessera, newest: list[Note]) -> list[Note]:
        """Return all notes on the queue. `newest` came with the lease, and may be only the last ones."""
        if len(newest) < NOTES_WITH_LEASE_MAX:
            return newest
        queue = newest[0].queue
        if self._queue_notes.get(queue, [])[-len(newest) :] != newest:
            notes = all_items(store.notes, queue=queue, limit=PAGE_MAX)
            self._queue_notes[queue] = [note for note in notes if not note.task_id]
        return self._queue_notes[queue]


def _notes_on_task(store: Tessera, lease: Lease, newest: list[Note]) -> list[Note]:
    if len(newest) < NOTES_WITH_LEASE_MAX:
        return newest
    return [
        note
        for task_id in _retry_chain(store, lease)
        for note in all_items(store.notes, task_id, limit=PAGE_MAX)
    ]


def _questions(store: Tessera, lease: Lease, newest: list[Question]) -> Iterator[Question]:
    """Yield the task's own closed questions. Tessera's, such as about a budget, do not concern a model."""
    questions = newest
    is_cut = any(question.answered_at and question.answer is None for question in newest)
    if is_cut or len(newest) >= QUESTIONS_WITH_LEASE_MAX:
        questions = [
            question
            for task_id in _retry_chain(store, lease)
            for question in all_items(store.questions, task_id)
        ]
    return (
        question
        for question in questions
        if question.purpose == "general" and (question.answered_at or question.timed_out)
    )


def _retry_chain(store: Tessera, lease: Lease) -> list[str]:
    """Return the ids of a task and of those that it retries, oldest first."""
    task_ids: list[str] = []
    task_id: str | None = lease.task_id
    with suppress(NotFound):  # retention has removed the older ones
        while task_id:
            task = store.task(task_id)
            task_ids.insert(0, task_id)
            task_id = task.requeued_from
    return task_ids


def _exchange(question: Question) -> str:
    answer = _as_text(question.answer) if question.answered_at else "(none came in time)"
    return f"{question.question}\nAnswer: {answer}"


def _result(store: Tessera, task: Outcome) -> str:
    output = task.output
    if output is None and task.output_sha256:  # it may have been too large for the lease
        output = next((result.output for result in store.results(task.task_id) if result.ok), None)
    return f"{task.task_id} ({task.state}): {'(no result)' if output is None else _as_text(output)}"


def _as_text(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)


def _in_last_message(stdin: bytes, text: str) -> bytes:
    """Append text to the last of Claude Code's JSON messages. A separate message would start another turn."""
    *earlier, last = stdin.strip().splitlines()
    event = json.loads(last)
    message = event["message"]
    message["content"] += (
        f"\n{text}" if isinstance(message["content"], str) else [{"type": "text", "text": text}]
    )
    return b"\n".join([*earlier, json.dumps(event).encode(), b""])
