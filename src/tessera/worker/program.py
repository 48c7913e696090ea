"""Somebody else's program, run once for one lease: its files, its process group, its end."""

from __future__ import annotations

import os
import signal
import subprocess
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from types import TracebackType
from typing import Any, Final

from tessera.core.atomic_write import atomic_write
from tessera.core.limits import OUTPUT_BYTES_MAX
from tessera.core.process_group import Leash
from tessera.core.safe_text import json_value, shortened
from tessera.core.temporary_folders import Scratch
from tessera.core.text_decoding import NotText, decoded, encoding_of
from tessera.triage.causes import ANALYZED_BYTES_MAX, truncate_error
from tessera.worker.agent_runs import AgentRun, run_in

FOLDERS: Final = "tessera-work."  # how the names of private directories begin
STDOUT_BYTES_MAX: Final = 4 * OUTPUT_BYTES_MAX  # white space and escapes may fall away; beyond, nobody looks
NO_JSON: Final = "stdout is not one JSON document (if it is text, use `tessera work --text`)"
# Exit codes by which a shell, `env`, `nice` and others say that they could not run a program.
CANNOT_RUN: Final = {
    126: "exit code 126, a program may not be run (are its rights right? `chmod +x` lets it run)",
    127: "exit code 127, a program was not found (is it installed, and in the PATH of this worker?)",
}


@dataclass(frozen=True, slots=True)
class Verdict:
    """What to hand in for a program that has ended."""

    ok: bool
    output: Any = None
    error: str | None = None
    run: AgentRun | None = None  # what the program reports of itself, if it is an agent
    warning: str | None = None
    setup: str | None = None  # what seems wrong with the worker's set-up, if the failure looks like that


def judge(
    code: int, stdout: bytes, stderr: bytes, *, text: bool = False, run: AgentRun | None = None
) -> Verdict:
    """What a program came to, by its exit code and what it printed.

    Exit code 0 is success if stdout is one JSON document, or nothing, which is null. With `text` everything
    on stdout is the output as it stands, and of an agent's report its answer. All else fails and says why.
    """
    if code != 0:
        return Verdict(ok=False, error=_why(code, stdout, stderr, run), run=run, setup=_setup(code, run))
    if text and run is not None:
        return Verdict(ok=True, output=run.answer, run=run)
    if len(stdout) > STDOUT_BYTES_MAX:
        return Verdict(ok=False, error=f"stdout is over the limit of {OUTPUT_BYTES_MAX} bytes", run=run)
    if text:
        return _as_text(stdout)
    if not stdout.strip():
        return Verdict(ok=True)
    try:
        return Verdict(ok=True, output=json_value(decoded(stdout)), run=run)
    except (ValueError, RecursionError) as error:
        return Verdict(ok=False, error=f"{NO_JSON}: {error}", run=run, setup=NO_JSON)


def _setup(code: int, run: AgentRun | None) -> str | None:
    """What an exit code, or an agent that got no answer from its model, says about the worker's set-up."""
    if run is not None and run.reached_no_model:
        return f"the agent reached no model ({shortened(run.error or '', 200)})"
    return CANNOT_RUN.get(code)


def _as_text(stdout: bytes) -> Verdict:
    """The text without the line breaks at its end, as a shell's `$(…)` takes it."""
    try:
        return Verdict(ok=True, output=decoded(stdout).rstrip("\r\n"))
    except NotText as error:  # not worth losing an agent's hour for
        warning = f"stdout is {error.where}: what cannot be read became \ufffd"
        output = stdout.decode(encoding_of(stdout), errors="replace").rstrip("\r\n")
        return Verdict(ok=True, output=output, warning=warning)


def _why(code: int, stdout: bytes, stderr: bytes, run: AgentRun | None) -> str:
    """Why a program failed, in its own words. Some, Claude Code among them, print them on stdout."""
    if run is not None and run.error:
        return run.error
    for printed in (stderr, stdout):
        if printed.strip():
            return truncate_error(printed.decode(encoding_of(printed), errors="replace"), keep_end=True)
    if code > 0:
        return f"the command ended with exit code {code} and wrote nothing"
    return f"the command was killed by {signal.Signals(-code).name} and wrote nothing"


class Program:
    """A command in a session of its own. It reads and writes files in a private directory, not pipes: a pipe
    would let whatever the command leaves behind keep it open, and its reader waiting, for ever.

    Leaving the block ends the whole process group and removes the files. The group ends as well when this
    process does, even if it is killed.
    """

    def __init__(
        self,
        command: Sequence[str],
        stdin: bytes,
        lease: bytes,
        env: Mapping[str, str],
        cwd: str | None = None,
    ) -> None:
        self._cwd = cwd
        self._command = command
        self._given = {"stdin": stdin, "lease.json": lease}
        self._env = env
        self._files = ExitStack()
        self._started = False
        self._printed = 0  # bytes, as of the last look

    def __enter__(self) -> Program:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._started:
            self.reap()
        self._files.close()

    def start(self) -> None:
        """Start the command. Raises OSError when this machine cannot."""
        self._home = self._files.enter_context(Scratch(FOLDERS))
        for name, content in self._given.items():
            with self._create(name) as file:
                file.write(content)
        stdin = self._files.enter_context((self._home / "stdin").open("rb"))
        self._stdout = self._files.enter_context(self._create("stdout"))
        self._stderr = self._files.enter_context(self._create("stderr"))
        self._leash = Leash()
        self._files.callback(self._leash.let_go)
        self._process = subprocess.Popen(  # noqa: S603 - running the user's command is the purpose
            self._command,
            stdin=stdin,
            stdout=self._stdout,
            stderr=self._stderr,
            start_new_session=True,
            env={**self._env, "TESSERA_LEASE_FILE": str(self._home / "lease.json")},
            cwd=self._cwd,
        )
        self._started = True
        self._leash.hold(self._process.pid)

    def has_printed(self) -> bool:
        """Whether it has printed anything since this was asked last."""
        size = sum(os.fstat(file.fileno()).st_size for file in (self._stdout, self._stderr))
        before, self._printed = self._printed, size
        return size > before

    def tell_lease(self, lease: bytes) -> None:
        """Put a new lease into the command's lease file, whole at any instant."""
        with atomic_write(self._home / "lease.json", sync=False) as file:
            file.write(lease)

    def when_ended(self, tell: Callable[[], None]) -> None:
        """Call `tell` from another thread as soon as the command has ended."""

        def watch() -> None:
            # Only noticing, not reaping: the process id stays taken until `reap`, so the group's signal
            # cannot hit a stranger. Where the platform cannot do that, reaping it is.
            if hasattr(os, "waitid"):
                with suppress(ChildProcessError):  # it was reaped before we looked: it has ended too
                    os.waitid(os.P_PID, self._process.pid, os.WEXITED | os.WNOWAIT)
            else:
                self._process.wait()
            tell()

        threading.Thread(target=watch, name="tessera-work-watch", daemon=True).start()

    def signal(self, number: signal.Signals) -> None:
        """Send a signal to every process of the group that is left."""
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self._process.pid, number)

    def reap(self) -> int:
        """End what is left of the group and give the exit code; minus the signal's number if one ended it."""
        if self._process.returncode is None:
            self.signal(signal.SIGKILL)
            self._leash.let_go()
        return self._process.wait()

    def verdict(self, text: bool) -> Verdict:
        """What to hand in, once it has ended."""
        code = self.reap()
        self._stdout.seek(0)
        run = run_in(iter(partial(self._stdout.readline, STDOUT_BYTES_MAX), b""))
        self._stdout.seek(0)
        stdout = _end_of(self._stdout) if code else self._stdout.read(STDOUT_BYTES_MAX + 1)
        return judge(code, stdout, _end_of(self._stderr), text=text, run=run)

    def _create(self, name: str) -> Any:
        """A new file of the directory, for nobody else's eyes."""
        return open(self._home / name, "x+b", opener=lambda path, flags: os.open(path, flags, 0o600))


def _end_of(file: Any) -> bytes:
    """Read as much from the end of a file as is searched for the cause of an error."""
    size = file.seek(0, os.SEEK_END)
    file.seek(max(0, size - ANALYZED_BYTES_MAX))
    return bytes(file.read())
