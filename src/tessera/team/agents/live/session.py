"""A live session: an interactive agent program that runs in tmux, with its own worktree.

It takes a worker's tasks one after another. A *wake* is a prompt that Tessera sends to it. In a sandbox,
wakes and activity pass through a helper process, the *relay*.
"""

from __future__ import annotations

import asyncio
import hashlib
import shutil
import threading
from collections.abc import Callable, Collection
from contextlib import ExitStack, closing
from typing import Final

from tessera.agent_programs import PROGRAMS, opencode
from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.system.temporary_directories import TemporaryDirectory
from tessera.repository.blockers import Blocked
from tessera.repository.git.command import GitError
from tessera.repository.git.state_directory import remove_tree
from tessera.repository.git.worktree import Worktree
from tessera.repository.git.worktrees import name_of
from tessera.repository.processes import environment, strays
from tessera.repository.sandbox.policy import Access
from tessera.repository.sandbox.sandbox import Sandbox
from tessera.repository.workspace.workspaces import SCRATCH_PREFIX, SetupFailed
from tessera.team.agents.agent_tools import ToolSocket
from tessera.team.agents.handler import Settings
from tessera.team.agents.launching.program_access import program_access, user_environment
from tessera.team.agents.launching.programs import usable_mode
from tessera.team.agents.live import launch, listing
from tessera.team.agents.live.activity import Activity, Event
from tessera.team.agents.live.inbox import Inbox
from tessera.team.agents.live.launch import COMMANDS, LaunchOptions
from tessera.team.agents.live.relay_client import RelayClient, RelayError
from tessera.team.agents.live.terminal import Terminal
from tessera.wake import message_text

SEARCH_SECONDS: Final = 10  # between searches for the current conversation, which the user can replace
# These are set if Tessera itself was started by an agent.
_NOT_INHERITED: Final = (
    "TESSERA_TASK_ID",
    *(name for program in PROGRAMS.values() for name in program.session_variables),
)


def check(program: str, sandbox: Sandbox | None = None) -> None:
    """Raise `InvalidRequest` if an agent program cannot run interactively in tmux on this machine."""
    if program not in COMMANDS:
        raise InvalidRequest(
            f"live (interactive) sessions do not support {program!r}: use one of {', '.join(COMMANDS)}"
        )
    for needed in (program, "tmux"):
        if shutil.which(needed) is None:
            raise InvalidRequest(f"{needed} is not installed, or not in the PATH: a live session needs it")
    if program == opencode.OPENCODE.name and opencode.is_version_2():
        raise InvalidRequest(
            "live (interactive) sessions do not support opencode 2: remove `live = true` from swarm.toml, or"
            " install version 1 with `npm install -g opencode-ai`"
        )
    if sandbox is not None and not sandbox.backend.isolates_sockets():
        raise InvalidRequest(
            f"live (interactive) sessions cannot run in the {sandbox.backend.name} sandbox on this machine,"
            " because the agent could use tmux to escape the sandbox: use bubblewrap, or remove `live = true`"
            " from swarm.toml"
        )


class LiveSession:
    """An interactive agent program that runs in tmux and takes a worker's tasks one after another.

    All of the tasks use the same worktree. Call `close` when done.

    Attributes:
        name: The session's name, such as `claude-1` for the worker `claude-1@laptop`.
        waits_for: What the user must do before the session can take a task, or an empty string.
    """

    def __init__(self, settings: Settings) -> None:
        """Register the session. Raise `InvalidRequest` if another session has the same name."""
        spec = settings.spec
        repository = settings.repository
        assert spec.agents is not None
        self.program = spec.agents.runs
        check(self.program, settings.workspaces.sandbox)
        self.name = name_of(spec.name.partition("@")[0])
        if any(entry.name == self.name for entry in listing.entries(repository.root)):
            raise InvalidRequest(
                f"an interactive agent named {self.name} is already running: pass a different name with"
                " --worker"
            )
        self.worktree = Worktree(repository.clone, listing.WORKTREE + self.name)
        self.activity = Activity()
        self.on_event: Callable[[Event], None] | None = None  # set while the session has a task
        self.waits_for = ""
        self._settings = settings
        self._scratch = TemporaryDirectory(SCRATCH_PREFIX)
        self.scratch = self._scratch.path
        is_sandboxed = settings.workspaces.sandbox is not None
        self.terminal = Terminal(self.scratch, settings.runtime, is_sandboxed=is_sandboxed)
        self.tools = ToolSocket(self.scratch)
        mode, self._is_read_only = usable_mode(self.program, spec.agents.mode, settings.workspaces)
        self._options = LaunchOptions(
            checkout=repository.checkout,
            scratch=self.scratch,
            output=self.scratch / "output",
            worktree=self.worktree.path,
            caches=list(environment.cache_variables(repository.clone.state, spec.workspace.caches).values()),
            tools=self.tools.command,
            environ=user_environment(settings.workspaces),
            allow=spec.agents.allow,
            mode=mode,
            model=spec.agents.model,
            is_sandboxed=is_sandboxed,
            attachments=self.worktree.agent.attachments.resolve(),
            effort=spec.agents.effort,
        )
        self._inbox: Inbox | RelayClient | None = None
        self._run = ExitStack()  # what is held while the program runs
        self._search_at_us = 0
        self._polling = threading.Lock()
        repository.checkout.control_path()  # creates the directory in which the session is listed
        self._register()

    @property
    def conversation(self) -> str:
        """The id of the agent's current conversation. While it has none, `self.name` is used."""
        return self.activity.conversation or self.name

    def start(self, should_stop: Callable[[], bool]) -> None:
        """Start the agent program in a new worktree, after running the workspace's setup command.

        Raises:
            InvalidRequest: The worktree cannot be created, or tmux or the program cannot start.
            Stopped: `should_stop` returned True while the setup command ran.
        """
        settings = self._settings
        self.stop()
        self._create_worktree()
        env = {"TESSERA_WORKER": settings.spec.name}
        try:
            settings.workspaces.prepare(self.worktree, env=env, should_stop=should_stop)
        except SetupFailed as failure:  # it is tried again for each task, and blocks the task if it fails
            settings.say(f"warning: {self.name}: {failure}")
        self.activity = Activity()
        try:
            self._launch(env)
        except OSError as error:
            raise InvalidRequest(f"cannot start {self.program}: {error}") from error

    def commands(self) -> set[str]:
        """Return ids for the shell commands that the agent still has running.

        MCP servers are not included. If the agent is not sandboxed, the result is always empty.
        """
        # The agent starts each shell command in a new Unix session. MCP servers stay in the agent's session.
        return strays.detached_from(self.terminal.pid) if self._options.is_sandboxed else set()

    def end_commands(self, spared: Collection[str]) -> None:
        """Terminate the processes that a sandboxed agent started, except those in `spared`.

        To get a value for `spared`, call `self.commands()`.
        """
        if self._options.is_sandboxed and self.terminal.is_running:
            strays.end_detached_from(self.terminal.pid, spared, self._settings.runtime)

    def poll(self, *, search: bool = False) -> Activity:
        """Return the session's current activity. Its status is "unknown" until the program is ready.

        If the user starts a new conversation in the terminal, polling switches to it within 10 seconds. Pass
        `search` to look for a new conversation immediately.
        """
        with self._polling:
            now_us = self._settings.runtime.elapsed_us()
            search = search or now_us >= self._search_at_us
            if search:
                self._search_at_us = now_us + SEARCH_SECONDS * SECOND_US
            try:
                inbox = self._inbox
                if inbox is not None:
                    self.activity = inbox.poll(self.terminal, search)
                    self._pass_on_events()
                    return self.activity
            except RelayError as error:
                self.terminal.await_exit()
                if self._inbox is inbox and not self.terminal.has_quit():
                    self._settings.say(f"warning: {self.name}: {error}")
            self.activity.status = "unknown"
            return self.activity

    async def wake(self, text: str) -> str | None:
        """Send `text` to the agent as a prompt. Return the prompt's id, or None if delivery failed."""
        inbox = self._inbox
        if inbox is None or not self.activity.conversation:
            return None
        wake = f"m_{hashlib.sha256(self._settings.runtime.new_id('').encode()).hexdigest()[:16]}"
        message = f"{message_text.head(wake)}]\n{text}"
        reason = await asyncio.to_thread(inbox.deliver, wake, message)
        if reason is None:
            return wake
        self._settings.say(f"could not wake {self.name}: {reason}")
        return None

    def wait_for_user(self, action: str) -> None:
        """Tell the user what they must do, such as log in, before the agent can take a task.

        Pass an empty `action` when nothing is needed any more.
        """
        if action != self.waits_for:
            self.waits_for = action
            self._register()
            if action:
                self._settings.say(f"{self.name} is not taking tasks: {action} (tessera open {self.name})")

    def stop(self) -> None:
        """Terminate the agent program and every process that it started."""
        self._inbox = None
        with self._run.pop_all():
            self.terminal.close()
            self._settings.workspaces.launcher(self.worktree).end_processes()

    def close(self) -> None:
        """Stop the agent program and remove its worktree. Uncommitted files are saved on a branch."""
        try:
            self.stop()
            self._remove_worktree()
        finally:
            self.tools.close()
            self.terminal.remove()
            self._scratch.remove()

    def _pass_on_events(self) -> None:
        while events := self.activity.events.take():
            for event in events:
                if listener := self.on_event:
                    listener(event)

    def _launch(self, env: dict[str, str]) -> None:
        """Start the agent program in the tmux terminal.

        In a sandbox, a helper process (`relay.py`) starts the program and reports its activity.
        """
        settings = self._settings
        options = self._options
        remove_tree(options.output)
        options.output.mkdir()
        granted = self._run.enter_context(
            program_access(settings.workspaces, self.worktree, self.program, model=options.model)
        )
        access = launch.MODULE_ACCESS + Access(read=(self.scratch,), write=(options.output,))
        access += granted.access + self.tools.access
        launcher = settings.workspaces.launcher(self.worktree, access, is_read_only=self._is_read_only)
        (program, *arguments), program_env = COMMANDS[self.program](options)
        env = {**env, **granted.env, **program_env, **self.tools.environment(launcher, settings.store_env)}
        argv = [shutil.which(program) or program, *arguments]
        relay = None
        if options.is_sandboxed:
            self.worktree.mirror.use_during([strays.owner()])
            relay = self._run.enter_context(closing(RelayClient(self.scratch / "inbox", settings.runtime)))
            argv = relay.command(self.program, options.output, argv)
        self.terminal.start(self.name, argv, launcher, env, unset=_NOT_INHERITED)
        self._inbox = relay or Inbox(self.program, options.output, self.terminal.pid)

    def _register(self) -> None:
        worker = self._settings.spec.name
        socket = str(self.terminal.socket)
        entry = listing.Entry(self.name, worker, strays.owner(), socket, self.waits_for)
        listing.write(self._settings.repository.root, entry)

    def _create_worktree(self) -> None:
        """Give the interactive agent a fresh worktree, removing its previous worktree first.

        The previous worktree is reused instead if a submodule or nested repository in it has unsaved work, or
        if removing it fails.
        """
        repository = self._settings.repository
        self._remove_worktree()
        try:
            if repository.worktrees.find(self.worktree.name) is None:
                repository.clone.refresh()
                self.worktree.path.mkdir(parents=True, exist_ok=True)  # keeps the worktree in its area
                repository.worktrees.add(self.worktree.name, repository.local_target())
        except Blocked as error:
            raise InvalidRequest(str(error)) from error
        except (GitError, OSError) as error:
            raise InvalidRequest(repository.explain_worktree_error(error)) from error

    def _remove_worktree(self) -> None:
        try:
            self._settings.workspaces.remove(self.worktree, f"Unfinished work in the session {self.name}")
        except (GitError, OSError) as error:
            self._settings.say(f"warning: kept the worktree {self.worktree.path}: {error}")
