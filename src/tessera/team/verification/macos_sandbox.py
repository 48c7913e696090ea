"""Test at set-up that the usual programs work in the sandbox on macOS.

Seatbelt denies every system service that no rule names, and what programs need differs between versions of
macOS. A missing rule would otherwise surface as an obscure error in the middle of a task.
"""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Callable, Iterator
from typing import Final

from tessera.agent_programs import PROGRAMS
from tessera.core.errors import InvalidRequest
from tessera.core.text.safe_text import last_lines
from tessera.repository.config import FILE, TeamConfig
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.processes.launcher import CommandResult
from tessera.repository.sandbox.sandbox import TURN_OFF
from tessera.repository.workspace.workspaces import SetupFailed, Workspaces, temporary_worktree
from tessera.team.agents.launching.missing_access import agent_programs

WORKTREE: Final = "probe."  # followed by the process id
TIMEOUT_SECONDS: Final = 60.0
OUTPUT_CHARS_MAX: Final = 600
# The first events may precede the start of the stream, so the script keeps writing.
_WATCH_SCRIPT: Final = """
const fs = require("node:fs");
const directory = fs.mkdtempSync("watched-");
fs.watch(directory, () => process.exit(0));
setInterval(() => fs.writeFileSync(`${directory}/file`, "changed"), 50);
"""
_ADVICE: Final = (
    "To see what macOS has denied, run: log show --last 5m --predicate 'sender == \"Sandbox\"'\n"
    f"Allow a path with `read` under [sandbox] in {FILE}, and anything else with a rule in `seatbelt`."
)


def require_working(repository: Repository, settings: TeamConfig, say: Callable[[str], object]) -> None:
    """Raise `InvalidRequest` if git, an agent program or watching files fails in the sandbox on macOS."""
    if sys.platform != "darwin" or not settings.sandbox.enabled or settings.sandbox.wrapper:
        return
    workspaces = Workspaces.open(repository, settings.workspace, settings.sandbox, say)
    head = repository.checkout.commit_of("HEAD")
    failures = []
    try:
        with temporary_worktree(workspaces, head, WORKTREE, is_disposable=True) as worktree:
            workspaces.prepare(worktree)
            for action, argv in _actions(settings):
                result = workspaces.launcher(worktree).run(argv, timeout=TIMEOUT_SECONDS)
                if not result.ok:
                    failures.append(f"A sandboxed process could not {action}: {_cause(result)}")
    except (GitError, OSError, SetupFailed) as error:
        raise InvalidRequest(f"cannot test the sandbox: {error}") from error
    if failures:
        raise InvalidRequest(
            "\n".join(["the sandbox failed its start-up test.", *failures, _ADVICE, TURN_OFF])
        )


def _actions(settings: TeamConfig) -> Iterator[tuple[str, list[str]]]:
    """Yield what must work, with the command that tries it."""
    yield "watch a directory", [os.path.abspath(shutil.which("node") or "node"), "--eval", _WATCH_SCRIPT]
    yield "run git", ["git", "status", "--short"]
    for name in dict.fromkeys(name for name, _ in agent_programs(settings)):
        path = shutil.which(name)
        if path and name in PROGRAMS:  # another command may take any argument for a prompt
            yield f"start {name}", [os.path.abspath(path), "--version"]


def _cause(result: CommandResult) -> str:
    ending = f"no result within {TIMEOUT_SECONDS:g} s" if result.timed_out else f"exit code {result.code}"
    return f"{ending}\n{last_lines(result.output, OUTPUT_CHARS_MAX)}".strip()
