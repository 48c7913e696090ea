"""Set up worktrees as the `[workspace]` section of `swarm.toml` describes, and tear them down.

Progress is recorded in each worktree's git directory, so that any process can continue after a crash.
"""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import partial
from typing import Final, Literal

import msgspec

from tessera.core.documents import lenient
from tessera.core.system.disk_writes import write_atomically
from tessera.core.text.safe_text import last_lines
from tessera.repository import config, transcript
from tessera.repository.config import Workspace
from tessera.repository.git import git_crypt, submodules
from tessera.repository.git.command import GitError, GitKilled
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import CHECK_WORKTREE, Worktree
from tessera.repository.processes import environment, known_secrets, strays
from tessera.repository.processes.launcher import (
    NO_VARIABLES,
    CommandResult,
    Launcher,
    lease_ports,
    never,
    release_ports,
)
from tessera.repository.sandbox import allowed_hosts, sandbox
from tessera.repository.sandbox.blocked_hosts import NONE_BLOCKED, BlockedHosts
from tessera.repository.sandbox.launcher import SandboxLauncher
from tessera.repository.sandbox.policy import NO_ACCESS, Access
from tessera.repository.sandbox.read_only import ReadOnlyLauncher
from tessera.repository.sandbox.sandbox import Sandbox, SandboxUnavailable
from tessera.repository.workspace import agent_settings, build_directories, included_files, manifests
from tessera.repository.workspace.build_directories import KeptBuilds
from tessera.repository.workspace.installations import Pool, Reuse, Run
from tessera.wake.processes import started

ERROR_CHARS_MAX: Final = 1_500  # of a failed command's output
SCRATCH_PREFIX: Final = "tessera-agent."  # of agents' private temporary directories
_STACK_FRAME: Final = re.compile(r"(?m)^    at .*\n")  # Node prints these after the error's message
_NO_SANDBOX: Final = config.Sandbox(enabled=False)
_PREPARATION: Final = "tessera-preparation"  # exists from the start of setup until teardown has run
# Teardown gets these variables as setup did. Others may hold secrets, so they are not written to disk.
_RECORDED: Final = ("TESSERA_TASK_ID", "TESSERA_QUEUE", "TESSERA_KIND", "TESSERA_WORKER", "TESSERA_ATTEMPT")


class SetupFailed(Exception):
    """A worktree could not be prepared. The message names the step and its cause.

    Attributes:
        output: The end of the setup command's output.
        blocked: What the sandbox blocked while that command ran.
    """

    def __init__(self, message: str, output: str = "", blocked: BlockedHosts = NONE_BLOCKED) -> None:
        super().__init__(message)
        self.output = output
        self.blocked = blocked

    @property
    def cause(self) -> str:
        """The message for an agent, without advice about settings that only the user can change."""
        return str(self).removesuffix(f"\n{sandbox.DENIAL_HINT}")


class _Preparation(msgspec.Struct, frozen=True):
    """A saved record of how a worktree was set up, used later to reuse the setup or tear it down."""

    owner: str  # the identity of the process that ran setup
    env: dict[str, str]
    settings: str | None = None  # a digest of the settings; None until setup has succeeded
    servers: tuple[str, ...] = ()  # the identities of the processes that setup left running
    sandbox: config.Sandbox | None = None  # in which setup ran


class Workspaces:
    """Sets up and tears down the worktrees of one repository."""

    def __init__(
        self,
        repository: Repository,
        settings: Workspace,
        say: Callable[[str], object],
        sandbox: Sandbox | None = None,
    ) -> None:
        """Create the manager. `say` prints warnings. If `sandbox` is given, every command runs in it."""
        self.settings = settings
        self.sandbox = sandbox
        self.repository = repository
        self._say = say
        self._digest = hashlib.sha256(msgspec.json.encode(settings)).hexdigest()
        if sandbox is not None and sandbox.settings.network == "packages":
            allowed_hosts.remember(repository.checkout, settings, repository.clone.state)

    @classmethod
    def open(
        cls,
        repository: Repository,
        settings: Workspace,
        sandbox: config.Sandbox,
        say: Callable[[str], object],
    ) -> Workspaces:
        """Return a `Workspaces` whose commands run in the sandbox that `sandbox` configures.

        Raise `SandboxUnavailable` if this machine cannot enforce the sandbox.
        """
        workspaces = cls(repository, settings, say, Sandbox.open(sandbox, say))
        repository.clone.set_sandboxed(sandbox.enabled)
        return workspaces

    @property
    def sandbox_settings(self) -> config.Sandbox | None:
        """The settings of the sandbox in which commands run, or None."""
        return None if self.sandbox is None else self.sandbox.settings

    def launcher(
        self, worktree: Worktree, access: Access = NO_ACCESS, *, is_read_only: bool = False
    ) -> Launcher:
        """Return a launcher for a worktree's commands.

        In a sandbox, the commands can also use the files, variables and hosts listed in `access`. With
        `is_read_only`, the sandbox keeps them from changing the worktree.
        """
        if self.sandbox is None:
            return Launcher(self.repository, self.settings, worktree)
        kind = ReadOnlyLauncher if is_read_only else SandboxLauncher
        return kind(self.repository, self.settings, worktree, self.sandbox, access)

    def blocked_hosts(self, worktree: Worktree, output: str = "") -> BlockedHosts:
        """Return what the sandbox has blocked in `worktree` since the last call, given a failure's output."""
        if self.sandbox is None:
            return NONE_BLOCKED
        entries = tuple(dict.fromkeys(self.sandbox.backend.take_blocked(worktree.path, output)))
        if not entries or self.sandbox.settings.network != "packages":
            return BlockedHosts(entries)
        refused = allowed_hosts.read(self.repository.clone.state).refused
        return BlockedHosts(entries, tuple(each for each in entries if each not in refused))

    def prepare(
        self,
        worktree: Worktree,
        *,
        env: Mapping[str, str] = NO_VARIABLES,
        should_stop: Callable[[], bool] = never,
        again: bool = False,
        reuse: Reuse | None = None,
        announce: Callable[[str], AbstractContextManager[object]] = nullcontext,
        is_installed: bool = False,
        target: str | None = None,
    ) -> None:
        """Set up a worktree: reserve ports, link caches, copy ignored files, and run `install` and `setup`.

        The commands get the additional variables in `env`. Files that they create are kept out of commits.
        With `reuse`, an earlier installation may take the place of `install`. Each command runs inside
        the context manager `announce(command)`. Pass `is_installed` after a call to `install`. Pass
        `target` if the work is for another branch than the repository's target.

        A worktree that is already set up is left alone, unless `again` is true, the settings have changed, or
        a server that the setup command started has stopped. Teardown runs before setup is repeated.

        Raises:
            SetupFailed: A step failed. Call `prepare` again, `release` or `remove`.
            Stopped: `should_stop` returned True while the setup command ran.
        """
        previous = _read(worktree)
        run = partial(self._run, worktree, env, should_stop, announce)
        with _failing_as_setup(worktree):
            self._configure(worktree)
            if previous is not None and not again and self._is_current(previous):
                return
            self._provide(worktree, target)
            if is_installed:
                run("setup")
            elif worktree.is_disposable:
                self._borrow(worktree, reuse)
                return
            else:
                self._run_with_or_without_builds(worktree, reuse, run)
            record = _read(worktree) or self._new_record(env)
            _write(worktree, msgspec.structs.replace(record, settings=self._digest))

    def install(self, worktree: Worktree, *, env: Mapping[str, str], should_stop: Callable[[], bool]) -> None:
        """Run only `install` in a new worktree, and leave no process or port in use.

        Raise `SetupFailed` or `Stopped`, as `prepare` does.
        """
        with _failing_as_setup(worktree):
            self._configure(worktree)
            self._provide(worktree)
            self._run(worktree, env, should_stop, nullcontext, "install")
            (worktree.git_dir / _PREPARATION).unlink(missing_ok=True)  # teardown could undo the installation
        self.release(worktree)

    def release(self, worktree: Worktree) -> None:
        """Stop a worktree's processes, run its teardown command and free its ports, but keep its files.

        Teardown runs only if setup has run. A reusable installation goes to the pool. Problems are reported
        as warnings.
        """
        self.launcher(worktree).end_processes()
        try:
            self._tear_down(worktree)
            release_ports(worktree)
            Pool(worktree.area).take_back(worktree)
        except (OSError, GitError, GitKilled) as error:
            self._say(f"could not clean up after the worktree {worktree.path}: {error}")
        if self.sandbox is not None:
            self.sandbox.backend.release(worktree.path)

    def stop(self, worktree: Worktree) -> bool:
        """End a worktree's processes, but leave its teardown for later. Return True if it had servers."""
        preparation = _read(worktree)
        servers = preparation.servers if preparation else ()
        self.launcher(worktree).end_processes()
        strays.end_scope(worktree.path, strays.SERVERS, self.repository.runtime, also=servers)
        if self.sandbox is not None:
            self.sandbox.backend.release(worktree.path)
        return bool(servers)

    def remove(self, worktree: Worktree, message: str | None, *, keeps_builds: bool = False) -> None:
        """Delete `worktree`, after stopping its processes and committing any changes with `message`.

        Without a `message`, the work is already saved. This also runs the teardown command and frees the
        worktree's ports. With `keeps_builds`, its build directories wait for the next round of its task.
        """
        worktrees = self.repository.worktrees

        def before_removal() -> None:
            self.release(worktree)
            task_id = worktrees.task_of(worktree)
            if keeps_builds and task_id and not worktree.is_disposable:
                KeptBuilds(worktree.area).keep(worktree, task_id)

        self.launcher(worktree).end_processes()
        worktrees.remove(worktree, message, before_removal)

    def _learn_secrets(self, worktree: Worktree) -> None:
        """Register the values in the worktree's copied `.env` files for redaction from the transcript."""
        secrets = known_secrets.in_env_files(self.repository.root, worktree.copied_files())
        transcript.current().redactor.add(secrets)

    def _is_current(self, preparation: _Preparation) -> bool:
        """Return True if a worktree's earlier setup is still valid and need not be repeated.

        Setup must have succeeded with the current settings, and any background processes that it started must
        still be running.
        """
        if (preparation.settings, preparation.sandbox) != (self._digest, self.sandbox_settings):
            return False
        if preparation.servers:  # they end with their owner, so those of another process are not reliable
            return preparation.owner == strays.owner() and all(map(strays.is_alive, preparation.servers))
        # A teardown command suggests resources such as containers, which a restart may have stopped.
        return self.settings.teardown is None or strays.is_alive(preparation.owner)

    def _configure(self, worktree: Worktree) -> None:
        """Bring a worktree's git settings, secrets and allowed hosts up to date."""
        worktree.configure(is_sandboxed=self.sandbox is not None)
        if self.sandbox is None:  # an earlier sandbox may have left the files encrypted
            git_crypt.set_locked(worktree, False)
        self._learn_secrets(worktree)
        if self.sandbox is not None:  # a live session's program outlasts the user's answers
            entries = allowed_hosts.for_settings(self.sandbox.settings, self.repository.clone.state)
            self.sandbox.backend.allow(worktree.path, entries)

    def _provide(self, worktree: Worktree, target: str | None = None) -> None:
        """Undo an earlier setup, and give a worktree the ports, refs and files that its commands need."""
        self._tear_down(worktree)
        lease_ports(worktree, self.settings.ports)
        settings = self.settings
        repository = self.repository
        worktree.follow(target or repository.landing.into or repository.checkout.branch_or_none())
        worktree.ignore(environment.link_caches(repository.clone.state, settings.caches, worktree.path))
        if not worktree.is_disposable:
            included_files.copy(repository.checkout, worktree, settings)
        self._learn_secrets(worktree)
        if worktree.name != CHECK_WORKTREE:
            agent_settings.copy(repository, worktree, self.sandbox_settings)
            submodules.provide(worktree)
        if isinstance(launcher := self.launcher(worktree), SandboxLauncher):
            launcher.provide_siblings()
            launcher.create_home()

    def _install_key(self, worktree: Worktree) -> str | None:
        if not self.settings.install:
            return None
        return manifests.install_key(worktree, self.settings, self.sandbox_settings)

    def _borrow(self, worktree: Worktree, reuse: Reuse | None) -> None:
        key = reuse and self._install_key(worktree)
        if reuse and key:
            reuse.borrow(worktree, key)

    def _new_record(self, env: Mapping[str, str]) -> _Preparation:
        recorded = {name: env[name] for name in _RECORDED if name in env}
        return _Preparation(strays.owner(), recorded, sandbox=self.sandbox_settings)

    def _run_with_or_without_builds(self, worktree: Worktree, reuse: Reuse | None, run: Run) -> None:
        """Run the commands. If they fail with an earlier round's build directories, try without them."""
        try:
            self._run_commands(worktree, reuse, run)
        except SetupFailed:
            if not build_directories.has_restored(worktree):
                raise
            self._tear_down(worktree)
            build_directories.delete_restored(worktree)
            self._run_commands(worktree, reuse, run)
        build_directories.accept_restored(worktree)

    def _run_commands(self, worktree: Worktree, reuse: Reuse | None, run: Run) -> None:
        """Run `install`, unless the pool has its result, and then `setup`."""
        key = reuse and self._install_key(worktree)
        if reuse and key:
            lent = reuse.borrow(worktree, key)
            if lent is None:
                reuse.install(worktree, key, run)
                return
            with suppress(SetupFailed):  # the reused installation may be the cause, so install again
                run("setup")
                if lent.is_complete():
                    return
            self._tear_down(worktree)
            lent.delete(worktree)
        run("install")
        run("setup")

    def _run(
        self,
        worktree: Worktree,
        env: Mapping[str, str],
        should_stop: Callable[[], bool],
        announce: Callable[[str], AbstractContextManager[object]],
        name: Literal["install", "setup"],
        variables: Mapping[str, str] = NO_VARIABLES,
    ) -> None:
        """Run one of the two commands, if it is set. Only `setup` can leave servers running."""
        command = self.settings.install if name == "install" else self.settings.setup
        if command is None:
            return
        record = self._new_record(env)
        with announce(command), worktree.generating():
            _write(worktree, record)
            result = self.launcher(worktree).run(
                command,
                env={**variables, **env},
                timeout=self.settings.timeout_seconds,
                should_stop=should_stop,
                keep_children=name == "setup",
                label=name,
            )
            _write(worktree, msgspec.structs.replace(record, servers=result.servers))
        blocked = self.blocked_hosts(worktree, result.output)
        if not result.ok:
            raise SetupFailed(self._failure(name, command, result, blocked.note), result.output, blocked)

    def _tear_down(self, worktree: Worktree) -> None:
        """Run the teardown command and stop the servers that setup started.

        Do nothing if setup has not run since the last teardown.
        """
        preparation = _read(worktree)
        if preparation is None:
            return
        _write(worktree, msgspec.structs.replace(preparation, settings=None))
        try:
            if self.settings.teardown is not None:
                self._run_teardown(worktree, self.settings.teardown, preparation)
        finally:
            strays.end_scope(worktree.path, strays.SERVERS, self.repository.runtime, also=preparation.servers)
        (worktree.git_dir / _PREPARATION).unlink(missing_ok=True)

    def _run_teardown(self, worktree: Worktree, command: str, preparation: _Preparation) -> None:
        """Run a worktree's teardown command.

        If setup ran in a sandbox, teardown must too. If that sandbox is unavailable, skip teardown with a
        warning.
        """
        try:
            sandbox = self.sandbox or Sandbox.open(preparation.sandbox or _NO_SANDBOX, self._say)
        except SandboxUnavailable as error:
            cause = "; ".join(error.problems)
            self._say(f"skipped the teardown of {worktree.name}, whose sandbox is not available ({cause})")
            return
        confined = Workspaces(self.repository, self.settings, self._say, sandbox)
        try:
            with worktree.generating():
                result = confined.launcher(worktree).run(
                    command, env=preparation.env, timeout=self.settings.timeout_seconds, label="teardown"
                )
        finally:
            if sandbox is not None and sandbox is not self.sandbox:
                sandbox.backend.release(worktree.path)
        if not result.ok:
            self._say(confined._failure("teardown", command, result))

    def _failure(self, setting: str, command: str, result: CommandResult, note: str = "") -> str:
        """Return the error message for a failed `command`. `setting` is its name in `swarm.toml`."""
        if result.timed_out:
            cause = f"did not finish within {self.settings.timeout_seconds:g} s ([workspace] timeout_seconds)"
        elif result.code < 0:
            cause = f"was killed by signal {-result.code}"
        else:
            cause = f"failed with exit code {result.code}"
        printed = _STACK_FRAME.sub("", result.output)
        output = f":\n{last_lines(printed, ERROR_CHARS_MAX)}" if printed else " and printed nothing"
        hint = "" if self.sandbox is None else sandbox.denial_hint(result.output)
        return f"the {setting} command `{command}` {cause}{output}{note or hint}"


@contextmanager
def _failing_as_setup(worktree: Worktree) -> Iterator[None]:
    try:
        yield
    except (OSError, GitError) as error:
        raise SetupFailed(f"cannot prepare the worktree {worktree.path}: {error}") from error


def _read(worktree: Worktree) -> _Preparation | None:
    return lenient.read(worktree.git_dir / _PREPARATION, _Preparation)


def _write(worktree: Worktree, preparation: _Preparation) -> None:
    write_atomically(worktree.git_dir / _PREPARATION, msgspec.json.encode(preparation), sync=False)


@contextmanager
def temporary_worktree(
    workspaces: Workspaces, commit: str, prefix: str, suffix: str = "", *, is_disposable: bool = False
) -> Iterator[Worktree]:
    """Context manager that yields a temporary worktree at `commit`, and deletes it on exit.

    The worktree's name is `prefix`, the process id and `suffix`. Any worktrees left over from crashed
    processes are deleted first, if they have the same prefix. May raise `GitError` or `OSError`.
    """
    repository = workspaces.repository
    name = f"{prefix}{os.getpid()}{suffix}"
    for old in repository.worktrees.all():
        pid = old.name.removeprefix(prefix).partition(".")[0]
        if old.name.startswith(prefix) and (old.name == name or started(int(pid)) is None):
            _discard(workspaces, old)
    repository.clone.refresh()  # a reviewer may compare with the remote's branches
    repository.clone.import_commit(commit)
    worktree = repository.worktrees.add(name, commit, is_disposable=is_disposable)
    try:
        yield worktree
    finally:
        _discard(workspaces, worktree)


def _discard(workspaces: Workspaces, worktree: Worktree) -> None:
    workspaces.release(worktree)
    workspaces.repository.worktrees.discard(worktree)
