"""The interface of a planning agent, and its implementation for a plain command."""

from __future__ import annotations

import asyncio
import tempfile
from typing import Final, Protocol

from tessera.core.errors import InvalidRequest
from tessera.swarm.git.worktree import Worktree
from tessera.swarm.runners import named_programs
from tessera.swarm.runners.choices import Choice
from tessera.swarm.runners.program_access import program_access
from tessera.swarm.runners.task_costs import Used
from tessera.swarm.sandbox.choice import HINT
from tessera.swarm.workspace import strays
from tessera.swarm.workspace.workspaces import ERROR_CHARS_MAX, Workspaces

ANSWER_BYTES_MAX: Final = 10_000_000


class Agent(Protocol):
    """An agent that answers successive prompts in one worktree."""

    @property
    def answer(self) -> str:
        """The answer to the latest prompt. It is incomplete if `ask` failed or was cancelled."""

    @property
    def used(self) -> Used:
        """The reported usage of all prompts so far."""

    async def ask(self, prompt: str) -> None:
        """Send a prompt and wait for the answer. Raise `InvalidRequest` if the agent cannot finish."""

    async def close(self) -> None:
        """Terminate the agent's processes."""


class CommandAgent:
    """Runs a plain command for each prompt. It has no memory, so it gets the earlier exchanges too."""

    def __init__(self, choice: Choice, workspaces: Workspaces, worktree: Worktree) -> None:
        self._choice = choice
        self._workspaces = workspaces
        self._worktree = worktree
        self._transcript = ""
        self.answer = ""
        self.used = Used()

    async def ask(self, prompt: str) -> None:
        """Run the command with the prompt on stdin. Raise `InvalidRequest` if it fails."""
        choice, workspaces, worktree = self._choice, self._workspaces, self._worktree
        if self._transcript:
            self._transcript += f"\nYour answer was:\n\n{self.answer}\n\n"
        self._transcript, self.answer = f"{self._transcript}{prompt}\n", ""
        line, named = named_programs.locate_in_shell(choice.runs, workspaces, worktree)
        with (
            program_access(workspaces, worktree, choice.name, model=choice.model) as granted,
            tempfile.TemporaryFile() as stdin,
            tempfile.TemporaryFile() as stdout,
            tempfile.TemporaryFile() as stderr,
        ):
            stdin.write(self._transcript.encode(errors="replace"))
            stdin.seek(0)
            env = {**granted.env, **({"TESSERA_MODEL": choice.model} if choice.model else {})}
            launcher = workspaces.launcher(worktree, granted.access + named)
            child = launcher.start(
                ("/bin/sh", "-c", line), env=env, stdin=stdin, stdout=stdout, stderr=stderr
            )
            try:
                await child.wait_async()
            finally:
                code = await child.stop_async(strays.GRACE_SECONDS)
                stdout.seek(0)
                self.answer = stdout.read(ANSWER_BYTES_MAX).decode(errors="replace").strip()
            if code:
                stderr.seek(max(0, stderr.seek(0, 2) - ERROR_CHARS_MAX))
                output = stderr.read().decode(errors="replace").strip() or "no error message"
                hint = "" if workspaces.sandbox is None else f"\n{HINT}"
                raise InvalidRequest(f"{choice.name} failed with exit code {code}: {output}{hint}")

    async def close(self) -> None:
        """Terminate the processes that the command has left running."""
        await asyncio.to_thread(self._workspaces.launcher(self._worktree).end_processes)
