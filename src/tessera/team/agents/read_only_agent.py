"""The interface for agents that plan or review code, and an agent that is a plain shell command.

Such agents study code without changing it. They run in a temporary worktree, which is discarded afterwards.
"""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import Mapping
from typing import Final, Protocol

from tessera.core.account_errors import ProgramError, diagnose_output
from tessera.repository import transcript
from tessera.repository.git.worktree import Worktree
from tessera.repository.processes import strays
from tessera.repository.sandbox.sandbox import denial_hint
from tessera.repository.workspace.workspaces import ERROR_CHARS_MAX, Workspaces
from tessera.team.agents.launching.choices import Choice
from tessera.team.agents.launching.program_access import locate_programs_in_shell, program_access
from tessera.worker.agent_runs import AgentRun, parse_run
from tessera.worker.program import CANNOT_RUN

ANSWER_BYTES_MAX: Final = 10_000_000


class AgentError(ProgramError):
    """An agent could not answer. The message says why."""


class CannotRun(AgentError):
    """The agent program does not start, or rejects a setting."""


class OverBudget(AgentError):
    """The agent has spent its budget."""


class ShareUsedUp(AgentError):
    """The repository's or the queue's budget leaves nothing more for the agent."""


class Agent(Protocol):
    """An agent that reads a repository and answers prompts about it, such as a code reviewer."""

    @property
    def answer(self) -> str:
        """The answer to the latest prompt. It is incomplete if `ask` failed or was cancelled."""

    @property
    def runs(self) -> list[AgentRun]:
        """The tokens and cost that the agent has reported so far, with one entry per session."""

    async def ask(self, prompt: str) -> None:
        """Send a prompt and wait for the answer. Raise `AgentError` if the agent cannot finish."""

    async def close(self) -> None:
        """Terminate the agent's processes."""


class CommandAgent:
    """An agent that runs a shell command for each prompt, passing the whole conversation on stdin."""

    def __init__(
        self, choice: Choice, workspaces: Workspaces, worktree: Worktree, env: Mapping[str, str]
    ) -> None:
        self._env = env
        self._choice = choice
        self._workspaces = workspaces
        self._worktree = worktree
        self._transcript = ""
        self.answer = ""
        self.runs: list[AgentRun] = []

    async def ask(self, prompt: str) -> None:
        """Run the command with the prompt on stdin. Raise `AgentError` if it fails."""
        choice = self._choice
        workspaces = self._workspaces
        worktree = self._worktree
        if self._transcript:
            self._transcript += f"\nYour answer was:\n\n{self.answer}\n\n"
        self._transcript = f"{self._transcript}{prompt}\n"
        self.answer = ""
        line, command_access = locate_programs_in_shell(choice.runs, workspaces, worktree)
        recorder = transcript.current()
        recorder.add("prompt", prompt)
        recorder.add("command", choice.runs)
        with (
            program_access(workspaces, worktree, choice.name, model=choice.model) as granted,
            tempfile.TemporaryFile() as stdin,
            tempfile.TemporaryFile() as stdout,
            tempfile.TemporaryFile() as stderr,
        ):
            stdin.write(self._transcript.encode(errors="replace"))
            stdin.seek(0)
            env = {
                **self._env,
                **granted.env,
                **({"TESSERA_MODEL": choice.model} if choice.model else {}),
                **({"TESSERA_EFFORT": choice.effort} if choice.effort else {}),
            }
            launcher = workspaces.launcher(worktree, granted.access + command_access)
            child = launcher.start(
                ("/bin/sh", "-c", line), env=env, stdin=stdin, stdout=stdout, stderr=stderr
            )
            try:
                with recorder.stream("output", file=stdout), recorder.stream("output", file=stderr):
                    await child.wait_async()
            finally:
                code = await child.stop_async(strays.GRACE_SECONDS)
                recorder.add_exit(code)
                stdout.seek(0)
                printed = stdout.read(ANSWER_BYTES_MAX)
                run = parse_run(printed.split(b"\n"))
                self.runs += [run] if run else []
                self.answer = (run.answer if run else printed.decode(errors="replace")).strip()
            if run is not None and run.error is not None:
                raise AgentError(f"{choice.name} failed: {run.error}", run.account_error)
            if code:
                stderr.seek(max(0, stderr.seek(0, os.SEEK_END) - ERROR_CHARS_MAX))
                errors = stderr.read().decode(errors="replace").strip()
                output = errors or self.answer[-ERROR_CHARS_MAX:] or "no error message"
                hint = "" if workspaces.sandbox is None else denial_hint(output)
                hint += workspaces.blocked_hosts(worktree, output).note
                error_type = CannotRun if code in CANNOT_RUN else AgentError
                message = f"{choice.name} failed with exit code {code}: {output}{hint}"
                raise error_type(message, diagnose_output(self.answer, errors, self._transcript))

    async def close(self) -> None:
        """Terminate the processes that the command has left running."""
        await asyncio.to_thread(self._workspaces.launcher(self._worktree).end_processes)
