"""Run an external command once for a lease, within its limits, and interpret its exit code and output.

A *lease* is the worker's right to the task until a deadline. `Program` runs the command, `judge` turns its
exit code and output into a `Verdict`, and `CommandLimits` renews the lease and stops a command that
exceeds a limit.
"""

from __future__ import annotations

import asyncio
import errno
import os
import signal
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from typing import IO, Any, Final, Protocol

import msgspec

from tessera.core.account_errors import AccountError, diagnose_output
from tessera.core.canonical_json import canonical
from tessera.core.documents.exact_json import json_value
from tessera.core.error_causes import ANALYZED_BYTES_MAX, truncate_error
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import OUTPUT_BYTES_MAX, PAGE_MAX, SECOND_US
from tessera.core.system.child_process import ChildProcess, Stream
from tessera.core.system.disk_writes import atomic_write
from tessera.core.system.temporary_directories import TemporaryDirectory
from tessera.core.text.safe_text import shortened
from tessera.core.text.text_decoding import NotText, decoded, decoded_with_replacements
from tessera.core.timestamps import format_duration, instant_us
from tessera.worker.agent_runs import AgentRun, parse_run
from tessera.worker.held_lease import QUERY_SECONDS, HeldLease
from tessera.worker.outcomes import Failed, Release
from tessera.worker.silence import SilenceReport

SCRATCH_PREFIX: Final = "tessera-work."  # name prefix of the temporary directories
STDOUT_BYTES_MAX: Final = 4 * OUTPUT_BYTES_MAX  # leaves room for whitespace and escapes
TRUNCATE_ABOVE_BYTES: Final = OUTPUT_BYTES_MAX // 2  # as JSON; leaves room for what a caller adds
KEPT_BYTES: Final = OUTPUT_BYTES_MAX // 16  # JSON escapes can make text six times as long
REJECTED_BYTES_MAX: Final = OUTPUT_BYTES_MAX // 2  # of an oversized output, for the transcript
TOO_LARGE: Final = (
    "the command succeeded, but its output exceeds 1 MiB. It is not retried, because the work would be "
    "repeated. `tessera logs` has the beginning. Make the command write large results to a file"
)
NOT_TEXT: Final = (
    "the command succeeded, but its output is {}. It is not retried, because the work would be repeated. "
    "`tessera logs` has the output. Pipe text through `iconv -f ENCODING -t UTF-8`, or binary data through "
    "`base64`"
)
LAST_OUTPUT_BYTES: Final = 2_000  # of each stream, for the error of a command that was stopped
DISK_FULL: Final = "the output may be incomplete, because the disk for temporary files (TMPDIR) is full"
# Exit codes with which shells, `env`, `nice` and similar tools report that they could not run a program.
CANNOT_RUN: Final = {
    126: "exit code 126, a program is not executable (check its permissions, or run `chmod +x`)",
    127: "exit code 127, a program was not found (check that it is installed and on this worker's PATH)",
}
CHECK_SECONDS: Final = 1.0
POLL_SECONDS: Final = 2  # between two requests for the cancelled tasks
RENEWAL_SECONDS_MAX: Final = 1.0  # before a lease's deadline, so that a command's first token lasts
DEFAULT_LEASE_SECONDS: Final = 600
AGENT_SILENCE_SECONDS: Final = 3_600  # agent programs may print nothing until they end
STDOUT_FILE_BYTES_MAX: Final = 1 << 30
Stop = asyncio.Future[Failed | Release]  # why a command must stop


class Start(Protocol):
    """A function that starts a command. It chooses the working directory and the base environment."""

    def __call__(
        self, argv: Sequence[str], *, env: Mapping[str, str], stdin: Stream, stdout: Stream, stderr: Stream
    ) -> ChildProcess:
        """Start `argv` with the additional variables in `env`. Raise `OSError` if it cannot start."""


def start_here(
    argv: Sequence[str], *, env: Mapping[str, str], stdin: Stream, stdout: Stream, stderr: Stream
) -> ChildProcess:
    """Start a command in the current directory, with the inherited environment plus `env`."""
    return ChildProcess(argv, env={**os.environ, **env}, stdin=stdin, stdout=stdout, stderr=stderr)


@dataclass(frozen=True, slots=True)
class Verdict:
    """The task result derived from a command's exit code and output: a success or a failure."""

    ok: bool
    output: Any = None
    error: str | None = None
    run: AgentRun | None = None  # the program's own report, if it is an agent
    setup: str | None = None  # the suspected problem with the worker's setup, if any
    retry: bool = True
    rejected: str = ""  # the beginning of an output that cannot be stored
    is_not_json: bool = False  # JSON was expected, so the output is text instead
    account_error: AccountError | None = None  # why an agent program has failed, if the task is not the cause


def judge(
    code: int,
    stdout: bytes,
    stderr: bytes,
    *,
    text: bool = False,
    is_log: bool = False,
    run: AgentRun | None = None,
    redact: Callable[[str], str] = str,
    stdin: bytes = b"",
) -> Verdict:
    """Derive a task result from a command's exit code and output.

    A nonzero exit code is a failure. Otherwise one JSON document on stdout becomes the task's output, and
    empty stdout counts as null.

    For anything else, or with `text`, the output is a string. That string is the agent's final message if the
    command ran an agent (`run` is set), and otherwise stdout itself. Bytes that are not text are a failure,
    unless stdout only describes the work (`is_log`).
    """
    if code != 0:
        return Verdict(
            ok=False,
            error=_error_message(code, stdout, stderr, run, redact),
            run=run,
            setup=_setup_problem(code, run),
            account_error=run.account_error
            if run is not None and run.error
            else diagnose_output(
                decoded_with_replacements(stdout),
                decoded_with_replacements(stderr),
                decoded_with_replacements(stdin),
            ),
        )
    is_whole = len(stdout) <= STDOUT_BYTES_MAX
    if is_whole and not text:
        with suppress(ValueError, RecursionError, InvalidRequest):
            document = decoded(stdout).strip() or "null"
            canonical(document.encode(), "output", OUTPUT_BYTES_MAX)  # the store must accept it too
            return Verdict(ok=True, output=json_value(document), run=run)
    if run is None and is_whole and not is_log:
        try:
            decoded(stdout)
        except NotText as error:
            escaped = stdout.decode(errors="backslashreplace")
            rejected = redact(escaped[:REJECTED_BYTES_MAX])
            return Verdict(ok=False, error=NOT_TEXT.format(error.where), retry=False, rejected=rejected)
    # Trailing newlines are dropped, as by a shell's `$(...)`.
    output = decoded_with_replacements(stdout).rstrip("\r\n") if run is None else run.answer
    if (is_whole or run) and len(msgspec.json.encode(output)) <= OUTPUT_BYTES_MAX:
        return Verdict(ok=True, output=output, run=run, is_not_json=not text)
    rejected = redact(output[:REJECTED_BYTES_MAX])
    return Verdict(ok=False, error=TOO_LARGE, run=run, retry=False, rejected=rejected)


def _setup_problem(code: int, run: AgentRun | None) -> str | None:
    """Describe the problem with the worker's setup that probably made the command fail, or return None.

    A setup problem is suspected if an agent could not reach any model, or if the exit code means that a
    program could not be run.
    """
    if run is not None and run.reached_no_model:
        return f"the agent could not reach a model ({shortened(run.error or '', 200)})"
    return CANNOT_RUN.get(code)


def _error_message(
    code: int, stdout: bytes, stderr: bytes, run: AgentRun | None, redact: Callable[[str], str]
) -> str:
    """Return the error message for a failed command.

    Use the error in the agent's report if there is one, and otherwise stderr. If stderr is empty, use stdout,
    because Claude Code prints its errors there.
    """
    if run is not None and run.error:
        return run.error
    for printed in (stderr, stdout):
        if printed.strip():
            return truncate_error(redact(decoded_with_replacements(printed)), keep_end=True)
    if code > 0:
        return f"the command exited with code {code} and printed nothing"
    return f"the command was killed by {signal.Signals(-code).name} and printed nothing"


class Program:
    """A command that runs in its own session and process group.

    The command's stdin, stdout and stderr are files in a private directory. They are not pipes, because a
    leftover child process could keep a pipe open and block the reader forever.

    Leaving the `with` block kills the process group and removes the files. The process group is also killed
    when the worker's process exits, even on SIGKILL.
    """

    _full_disks = 0  # how often any command has found the disk full, before it freed its own files

    def __init__(
        self,
        command: Sequence[str],
        stdin: bytes,
        lease: bytes,
        env: Mapping[str, str],
        start: Start = start_here,
    ) -> None:
        self._start = start
        self._command = command
        self._input_files = {"stdin": stdin, "lease.json": lease}
        self._env = env
        self._files = ExitStack()
        self._full_disks_at_start = Program._full_disks
        self._printed = 0  # bytes of output at the last check
        self._is_closed = False  # heartbeats continue while the result is submitted

    def __enter__(self) -> Program:
        return self

    def __exit__(self, *_: object) -> None:
        self._is_closed = True
        self._files.close()

    def start(self) -> ChildProcess:
        """Start the command and return its process. Raise `OSError` if it cannot be started."""
        self._directory = self._files.enter_context(TemporaryDirectory(SCRATCH_PREFIX))
        for name, content in self._input_files.items():
            with self._create(name) as file:
                file.write(content)
        stdin = self._files.enter_context((self._directory / "stdin").open("rb"))
        self._stdout = self._files.enter_context(self._create("stdout"))
        self._stderr = self._files.enter_context(self._create("stderr"))
        env = {**self._env, "TESSERA_LEASE_FILE": str(self._directory / "lease.json")}
        self._process = self._files.enter_context(
            self._start(self._command, env=env, stdin=stdin, stdout=self._stdout, stderr=self._stderr)
        )
        return self._process

    @property
    def output_files(self) -> tuple[IO[bytes], IO[bytes]]:
        """The started command's stdout and stderr."""
        return self._stdout, self._stderr

    @property
    def stdout_bytes(self) -> int:
        """How much the started command has printed on stdout."""
        return os.fstat(self._stdout.fileno()).st_size

    def printed_bytes(self) -> int:
        """Return how much the started command has printed on stdout and stderr together."""
        return sum(os.fstat(file.fileno()).st_size for file in self.output_files)

    def last_output(self) -> str:
        """Return the end of the command's stdout and of its stderr."""
        ends = (
            decoded_with_replacements(_tail(file, LAST_OUTPUT_BYTES)).strip() for file in self.output_files
        )
        return "\n".join(filter(None, ends))

    def may_be_cut_off(self) -> bool:
        """Return True if the disk has been full while the command ran. Many programs ignore write errors."""
        try:
            (self._directory / "probe").write_bytes(b"\n")
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT):
                Program._full_disks += 1
        return Program._full_disks != self._full_disks_at_start

    def has_printed(self) -> bool:
        """Return True if the command has printed anything since the previous call."""
        if self._is_closed:
            return False
        size = self.printed_bytes()
        before, self._printed = self._printed, size
        return size > before

    def update_lease_file(self, lease: bytes) -> None:
        """Atomically rewrite the file named by `TESSERA_LEASE_FILE` after the lease was renewed."""
        if self._is_closed:
            return
        with atomic_write(self._directory / "lease.json", sync=False) as file:
            file.write(lease)

    def verdict(self, text: bool, *, truncate: bool = False, redact: Callable[[str], str] = str) -> Verdict:
        """Return the result to submit. Call this after the command has exited.

        Args:
            text: Use stdout as a string instead of parsing it as JSON.
            truncate: With `text`, keep only the last `KEPT_BYTES` bytes of an oversized output.
            redact: Removes secrets from a failed command's output, before the output is shortened.
        """
        code = self._process.reap()
        if self.may_be_cut_off() and code == 0:
            return Verdict(ok=False, error=f"{DISK_FULL}: {self._directory.parent}", setup=DISK_FULL)
        self._stdout.seek(0)
        run = parse_run(iter(partial(self._stdout.readline, STDOUT_BYTES_MAX), b""))
        self._stdout.seek(0)
        stdout = _tail(self._stdout) if code else self._stdout.read(STDOUT_BYTES_MAX + 1)
        verdict = judge(
            code,
            stdout,
            _tail(self._stderr),
            text=text,
            is_log=text and truncate,
            run=run,
            redact=redact,
            stdin=self._input_files["stdin"],
        )
        if not (text and truncate and code == 0):
            return verdict
        output = verdict.output.encode(errors="replace") if verdict.ok else _tail(self._stdout, KEPT_BYTES)
        if verdict.ok and len(msgspec.json.encode(output.decode())) <= TRUNCATE_ABOVE_BYTES:
            return verdict
        end = output[-KEPT_BYTES:].decode(errors="ignore").rstrip("\r\n")
        return Verdict(ok=True, output=f"[earlier output omitted]\n{end}", run=run)

    def _create(self, name: str) -> Any:
        """Create a file in the private directory. Only the current user can access the file."""
        return open(self._directory / name, "x+b", opener=lambda path, flags: os.open(path, flags, 0o600))


def _tail(file: Any, limit: int = ANALYZED_BYTES_MAX) -> bytes:
    """Read the last `limit` bytes of a file."""
    size = file.seek(0, os.SEEK_END)
    file.seek(max(0, size - limit))
    return bytes(file.read())


class CommandLimits:
    """Holds the leases of one worker's commands for as long as they run, and decides when they must stop.

    With a `timeout` in seconds, a command may be silent until then. Otherwise silence stops it only after a
    `lease_seconds` that a person has chosen, or after an agent program's hour.

    Why: docs/decisions/clients-and-workers.md#the-worker-enforces-a-commands-time-limit
    """

    def __init__(self, timeout: float | None, *, is_agent: bool) -> None:
        self._timeout = timeout
        self._is_agent = is_agent
        self._reading = asyncio.Lock()
        self._read_us = 0
        self._running: set[str] = set()  # the worker's leased tasks, as of `_read_us`

    def silence_report(self, program: Program, held: HeldLease) -> SilenceReport:
        """Return what reports the silence of a command that has just started."""
        return SilenceReport(
            held, program.printed_bytes, partial(self._silence_limit, held, _lease_seconds(held))
        )

    async def enforce(self, program: Program, held: HeldLease, stop: Stop) -> None:
        """Run until cancelled, and resolve `stop` if the command must stop."""
        await asyncio.gather(self._keep_lease(held, stop), self._watch(program, held, stop))

    async def _silence_limit(self, held: HeldLease, lease_seconds: float) -> float | None:
        """Return the seconds for which a command may be silent, or None if there is no limit."""
        if self._timeout is not None:
            return self._timeout
        if lease_seconds != DEFAULT_LEASE_SECONDS or await _is_default_lease_chosen(held):
            return lease_seconds
        return AGENT_SILENCE_SECONDS if self._is_agent else None

    async def _keep_lease(self, held: HeldLease, stop: Stop) -> None:
        """Renew each lease at its end, even while the command stops, so that no retry starts beside it."""
        lease_seconds = _lease_seconds(held)
        silent_seconds = 0.0
        silent_token = None  # of the last renewal without a sign of life
        tried_deadline = None  # the last deadline that this has tried to move
        while True:
            lease = held.lease
            # An earlier renewal outlasts a short outage, but shortens the life of the first token.
            is_early = self._timeout is not None or lease.fencing_token == silent_token
            margin = min(lease.heartbeat_seconds if is_early else RENEWAL_SECONDS_MAX, lease_seconds / 3)
            seconds_left = held.hard_seconds_left
            if seconds_left > margin or tried_deadline == lease.hard_expires_at:
                await asyncio.sleep(min(CHECK_SECONDS, abs(seconds_left - margin)))
                continue
            tried_deadline = lease.hard_expires_at
            awake_seconds = (held.link.runtime.elapsed_us() - held.state.granted_us) / SECOND_US
            silent_seconds = awake_seconds + (silent_seconds if lease.fencing_token == silent_token else 0)
            is_active = await held.request_renewal()
            await asyncio.sleep(margin)
            if (
                is_active or tried_deadline == held.lease.hard_expires_at
            ):  # the command may have ended the lease
                continue
            silent_token = held.lease.fencing_token
            limit = None if self._timeout else await self._silence_limit(held, lease_seconds)
            if limit is not None and silent_seconds + 2 * margin >= limit:
                reason = _stopped("printed nothing", limit)
                _resolve(stop, Failed(f"{reason}. To allow more, use --timeout"))

    async def _watch(self, program: Program, held: HeldLease, stop: Stop) -> None:
        elapsed_us = held.link.runtime.elapsed_us
        started_us = elapsed_us()
        is_leased: bool | None = True
        while True:
            await asyncio.sleep(min(CHECK_SECONDS, self._timeout or CHECK_SECONDS))
            seconds = (elapsed_us() - started_us) / SECOND_US
            if self._timeout is not None and seconds >= self._timeout:
                _resolve(stop, Failed(f"{_stopped('ran', self._timeout)}. To allow more, raise --timeout"))
            if program.stdout_bytes > STDOUT_FILE_BYTES_MAX:
                _resolve(stop, Failed("the command printed more than 1 GiB, and was stopped", retry=False))
            with suppress(TesseraError, TimeoutError):  # a heartbeat finds out later
                async with asyncio.timeout(QUERY_SECONDS):
                    await held.resume_after_pause(held.link)
                    if is_leased and seconds >= POLL_SECONDS and not await self._is_running(held):
                        state = (await held.link.store.task(held.lease.task_id)).state
                        is_leased = state == "leased"  # otherwise it may await an answer, and be cleaning up
                        if state == "cancelled":
                            _resolve(stop, Release())

    async def _is_running(self, held: HeldLease) -> bool:
        """Look for a task among the worker's running ones, with one request for all its commands."""
        link = held.link
        async with self._reading:
            if link.runtime.elapsed_us() - self._read_us >= POLL_SECONDS * SECOND_US:
                self._read_us = link.runtime.elapsed_us()
                page = await link.store.find_tasks(state="leased", worker=held.lease.worker, limit=PAGE_MAX)
                self._running = {task.task_id for task in page.tasks}
        return held.lease.task_id in self._running


async def _is_default_lease_chosen(held: HeldLease) -> bool:
    """Return True if a person has set the queue's `lease_seconds` to its default value."""
    with suppress(TesseraError, TimeoutError):  # the end of the next lease asks again
        async with asyncio.timeout(QUERY_SECONDS):
            for queue in await held.link.store.queues():
                if queue.name == held.lease.queue:
                    return "lease_seconds" in (queue.pinned or ())
    return False


def _lease_seconds(held: HeldLease) -> float:
    """Return the duration of a lease that has not been renewed yet."""
    return (instant_us(held.lease.hard_expires_at) - instant_us(held.lease.claimed_at)) / SECOND_US


def _stopped(what: str, seconds: float) -> str:
    return f"the command {what} for {format_duration(round(seconds))}, and was stopped"


def _resolve(stop: Stop, outcome: Failed | Release) -> None:
    if not stop.done():
        stop.set_result(outcome)
