"""`tessera open`: talk to an agent interactively.

If the agent is running in tmux, this attaches to its session. Otherwise it opens a copy of the agent's saved
conversation, so that the original is not disturbed.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from tessera.agent_programs import PROGRAMS, opencode
from tessera.changes.lookups import find_change
from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.runtime import Runtime
from tessera.landing.lifecycle import agent_checkpoint
from tessera.repository import config
from tessera.repository.git.checkout import CONTROL_DIRECTORY, HEADS
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.git.worktrees import TaskBranch
from tessera.repository.processes import strays
from tessera.repository.workspace import agent_settings
from tessera.team.agents.live import listing
from tessera.team.agents.live.terminal import TMUX_VARIABLES

if TYPE_CHECKING:
    from tessera.landing.lifecycle.agent_checkpoint import Checkpoint
    from tessera.library import Tessera
    from tessera.repository.workspace.workspaces import Workspaces

_SESSION_ID: Final = re.compile(r"\w[\w-]*")  # it comes from the store, and must not be taken for an option


def open_session(store: Tessera, root: Path | None, name: str, runtime: Runtime) -> None:
    """Attach this terminal to an agent until the user exits.

    `name` is a live session (an interactive agent in tmux) or a task id. For a task, a copy of its
    conversation is opened, because the original agent may still be running or may resume at any time.

    Raises:
        NotFound: `name` is neither a live session nor a task that has a conversation in this repository.
        InvalidRequest: The agent program is not installed or fails, or there is no terminal.
    """
    if root is None:
        raise NotFound("no agents have worked here: run this in the repository where `tessera up` ran")
    live = _live_session(store, root, name)
    if live is not None:
        code = _run(["tmux", "-u", "-N", "-S", live.socket, "attach-session"], root, os.environ)
        if code and not sys.stdin.isatty():  # in a terminal, it means that the session has exited
            raise InvalidRequest(f"cannot attach to {name}: a session can be opened only from a terminal")
        return
    task_id, saved = _last_conversation(store, name)
    program = None if saved is None else PROGRAMS.get(saved.program)
    if not (saved and program and program.fork_arguments and _SESSION_ID.fullmatch(saved.session)):
        raise NotFound(
            f"{name} has no conversation to open: either the task has not started, or its agent is not"
            " supported. Tessera can reopen conversations of Claude Code, Codex and OpenCode. Agents that"
            " use `live` or `command` in swarm.toml are not supported"
        )
    if program is opencode.OPENCODE and opencode.is_version_2():
        raise InvalidRequest(f"opencode 2 cannot open a copy of a conversation: run `tessera logs {name}`")
    repository = Repository(root, runtime, say=_say)
    sandboxed = _sandboxed_workspaces(repository, saved)
    with _worktree_of(
        task_id, saved.worktree, repository, sandboxed.sandbox_settings if sandboxed else None
    ) as worktree:
        argv = [program.name, *program.fork_arguments, saved.session]
        if sandboxed is None:
            trust = agent_settings.trust_arguments(program.name, repository.checkout, worktree.path)
            code = _run([*argv, *trust], worktree.path, repository.without_tokens(os.environ))
        else:
            code = _run_sandboxed(argv, sandboxed, worktree, saved)
        if code:
            raise InvalidRequest(f"{program.name} exited with code {code} while resuming the conversation")


def _last_conversation(store: Tessera, task_id: str) -> tuple[str, Checkpoint | None]:
    """Return the newest checkpoint of a task's agents, and the id of the task or retry in which it ran."""
    found = find_change(store, task_id)
    if found is None:
        return task_id, agent_checkpoint.read(store.handover(task_id).checkpoint)
    checkpoints = [
        *((each.task_id, each.agent) for each in found.rounds),
        (found.task.task_id, found.checkpoint),
    ]
    for owner, checkpoint in reversed(checkpoints):
        if saved := agent_checkpoint.read(checkpoint):
            return owner, saved
    return task_id, None


def _sandboxed_workspaces(repository: Repository, saved: Checkpoint) -> Workspaces | None:
    """Prepare the sandbox in which to reopen the agent conversation recorded in `saved`.

    Return a `Workspaces` that runs commands in the sandbox, or None if no sandbox is needed.

    A conversation that ran in a sandbox is always reopened in one, even if the sandbox is now off. The agent
    may have written settings, such as hooks, that would otherwise run unconfined.
    """
    from tessera.repository.sandbox.sandbox import Sandbox
    from tessera.repository.workspace.workspaces import Workspaces
    from tessera.team.agents.launching.program_access import private_directory

    file = repository.root / config.FILE
    ran_in_sandbox = private_directory(repository, Path(saved.worktree.path).name, saved.program).is_dir()
    if not ran_in_sandbox and not repository.clone.is_sandboxed:
        return None
    team_config = config.read(file) if file.exists() else None
    settings = team_config.sandbox if team_config else config.Sandbox()
    if not ran_in_sandbox:
        if not settings.enabled:
            return None
        raise NotFound(  # the worktree may have settings that a sandboxed agent wrote
            "the conversation was not found in the sandbox, and may have expired."
            " If the agent ran without the sandbox, set `enabled = false` under [sandbox]"
            f" in {config.FILE} and try again"
        )
    sandbox = Sandbox.open(replace(settings, enabled=True), _say)
    return Workspaces(repository, team_config.workspace if team_config else config.Workspace(), _say, sandbox)


def _run_sandboxed(argv: list[str], workspaces: Workspaces, worktree: Worktree, saved: Checkpoint) -> int:
    """Reopen a conversation by running its agent program in a sandbox. Return the exit code."""
    from tessera.repository.sandbox import inner_terminal
    from tessera.team.agents.launching.program_access import program_access
    from tessera.team.agents.live.launch import fork_options

    assert workspaces.sandbox is not None
    program = _installed(saved.program)
    conversation = Path(saved.worktree.path).name
    try:
        with program_access(
            workspaces, worktree, saved.program, model=saved.model, conversation=conversation
        ) as granted:
            launcher = workspaces.launcher(worktree, granted.access)
            argv = [program, *argv[1:], *fork_options(saved.program, worktree.path)]
            worktree.mirror.use_during([strays.owner()])
            return inner_terminal.run(launcher.command(argv, granted.env), worktree.path)
    except OSError as error:
        raise InvalidRequest(f"cannot start {saved.program} in the sandbox: {error}") from error
    finally:
        workspaces.sandbox.backend.release(worktree.path)


def _installed(program: str) -> str:
    """Return the path of a program. Raise `InvalidRequest` if it is not installed."""
    path = shutil.which(program)
    if path is None:
        raise InvalidRequest(f"{program} is not installed, or not in the PATH")
    return path


def _say(line: str) -> None:
    sys.stderr.write(f"{line}\n")


def _run(command: list[str], directory: Path, env: Mapping[str, str]) -> int:
    """Run a program in the foreground of this terminal, and return its exit code."""
    _installed(command[0])
    env = {name: value for name, value in env.items() if name not in TMUX_VARIABLES}
    with suppress(KeyboardInterrupt):
        return subprocess.call(command, cwd=directory, env={**env, "PWD": str(directory)})  # noqa: S603
    return 0


@contextmanager
def _worktree_of(
    task_id: str, attempt: TaskBranch, repository: Repository, sandbox: config.Sandbox | None
) -> Iterator[Worktree]:
    """Context manager that yields the worktree in which a task's `attempt` ran.

    If that worktree is gone, yield a temporary worktree of the attempt's branch instead. The user's checkout
    is never yielded.
    """
    path = Path(attempt.path)
    worktrees = repository.worktrees
    worktree = worktrees.find(path.name)
    if worktree is not None and worktrees.task_of(worktree) == task_id and not worktree.is_empty():
        yield worktree
        return
    locations = (*repository.clone.areas, repository.root / CONTROL_DIRECTORY)
    if not any(map(path.resolve().is_relative_to, locations)):
        raise NotFound(
            f"the conversation of {task_id} is in another repository, or on another machine:"
            " run `tessera open` there"
        )
    commit = repository.checkout.git.resolve(HEADS + attempt.branch) or repository.checkout.commit_of("HEAD")
    repository.clone.import_commit(commit)
    worktree = worktrees.add(f"opened.{os.getpid()}", commit)
    try:
        agent_settings.copy(repository, worktree, sandbox)
        yield worktree
    finally:
        worktrees.remove(worktree, "Work in an opened conversation", lambda: None)


def _live_session(store: Tessera, root: Path, name: str) -> listing.Entry | None:
    """Return the tmux agent session called `name`, or the session working on the task `name`.

    Return None if the task exists but no session is working on it. Raise `NotFound` if `name` is neither a
    session nor a task.
    """
    entries = listing.entries(root)
    live = next((entry for entry in entries if entry.name == name), None)
    if live is None:
        try:
            holder = store.task(name).worker
        except NotFound:
            names = ", ".join(entry.name for entry in entries) or "none"
            raise NotFound(f"{name!r} is not a task or a live session (running here: {names})") from None
        live = next((entry for entry in entries if entry.worker == holder), None)
    return live
