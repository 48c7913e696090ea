"""Start a worktree's processes in a sandbox.

For each command, `SandboxLauncher` builds a `Policy`, the files and hosts that it may use. A backend such as
bubblewrap then wraps the command line to enforce it.
"""

from __future__ import annotations

import errno
import os
import shutil
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import psutil

from tessera.agent_programs import PROGRAMS
from tessera.core.system.child_process import ChildProcess
from tessera.core.system.processes import PROCESS_ERRORS
from tessera.repository.config import Workspace
from tessera.repository.git import git_crypt
from tessera.repository.git.repository import Repository
from tessera.repository.git.state_directory import homes, signing_directory
from tessera.repository.git.worktree import CHECK_WORKTREE, Worktree
from tessera.repository.processes import environment, strays
from tessera.repository.processes.launcher import NO_VARIABLES, Command, CommandResult, Launcher
from tessera.repository.sandbox import (
    allowed_hosts,
    home,
    java,
    java_downloads,
    package_settings,
    policy,
    siblings,
    toolchains,
    user_database,
)
from tessera.repository.sandbox.backend import PYTHON
from tessera.repository.sandbox.policy import Access, Mode, Policy
from tessera.repository.sandbox.sandbox import Sandbox
from tessera.repository.sandbox.settings_filter import named_paths

EXIT_POLLS_MAX: Final = 10  # while the backend's own processes exit


class SandboxLauncher(Launcher):
    """Starts sandboxed processes, which can use only their worktree, installed tools and granted paths.

    Attributes:
        home: The private directory that the sandboxed processes see as `$HOME`.
    """

    def __init__(
        self,
        repository: Repository,
        settings: Workspace,
        worktree: Worktree,
        sandbox: Sandbox,
        access: Access,
    ) -> None:
        super().__init__(repository, settings, worktree)
        self.sandbox = sandbox
        self.home = worktree.private / "home"
        self._access = access

    def command(self, argv: Sequence[str], env: Mapping[str, str] = NO_VARIABLES) -> Command:
        """Return a command that runs `argv` in the sandbox. Raise `OSError` if `argv[0]` does not exist."""
        (program, *arguments), complete = super().command(argv, env)
        self._lock_git_crypt()
        allowed = self._policy(complete, self._needed_by(program, complete))
        backend = self.sandbox.backend
        if not backend.tracks_processes:  # assume that a daemon runs until the machine shuts down
            self.worktree.mirror.use_during([strays.owner(), strays.identity_of(1)])
        temporary = str(backend.temporary_directory(allowed))
        # zsh, and Claude Code on macOS, ignore TMPDIR and would use /tmp, which some backends deny.
        defaults = {"TMPDIR": temporary, "TMPPREFIX": f"{temporary}/zsh", "CLAUDE_CODE_TMPDIR": temporary}
        complete = {**defaults, **complete}
        complete[home.PATH_COPY] = complete.get("PATH", "")
        is_standard = backend.has_standard_directories(allowed)
        users = user_database.mounts(self.worktree.private, self.home) if is_standard else []
        if not users:
            complete |= java.directory_variables(complete, self.home, temporary)
        allowed = replace(allowed, mounts=(*allowed.mounts, *users))
        confined = backend.confine(allowed, [program, *arguments], complete)
        variables = self.without_tokens(confined.env)  # a wrapper gets the worker's variables
        proxy_url = None if allowed.hosts is None else confined.env.get("HTTPS_PROXY")
        java.write_maven_settings(self.home, Path.home(), allowed, proxy_url)
        if proxy_url:
            variables |= java.proxy_variables(variables, proxy_url)
        return Command(confined.argv, variables)

    def run(self, command: str | Sequence[str], **options: Any) -> CommandResult:
        """Run a command to its end. Later sandboxes get what Maven and Gradle download in a check."""
        result = super().run(command, **options)
        if self.worktree.name == CHECK_WORKTREE and not (result.timed_out or result.servers):
            java_downloads.keep(self._repository.clone.state, self.home, Path.home())
        return result

    def start(self, argv: Sequence[str], **options: Any) -> ChildProcess:
        """Start a sandboxed process.

        While the process runs, Tessera's own git commands use a private copy of the worktree. In the real
        worktree, the process could plant a symbolic link that makes git access files outside the sandbox.
        """
        process = super().start(argv, **options)
        self.worktree.mirror.use_during([strays.identity_of(process.pid)])
        return process

    def create_home(self) -> Path:
        """Create and return the sandbox's home directory, so that it can be filled before a command runs."""
        if not self.home.exists():
            self._policy(self.environment(), program=[])  # creates the home directory
        return self.home

    def provide_siblings(self) -> None:
        """Prepare the granted paths beside the checkout, such as `../library`, for use from the worktree."""
        settings = self.sandbox.settings
        if not self.sandbox.backend.has_mounts:
            siblings.link(self.worktree, settings)
        elif any(entry.startswith("..") for entry in settings.read):
            siblings.copy_packages(
                self.worktree, settings, self._policy(self.environment(), program=[]).secrets
            )

    def _lock_git_crypt(self) -> None:
        """Encrypt the worktree's git-crypt files, or decrypt them if the user has named the key."""
        checkout = self._repository.checkout
        keys = git_crypt.hidden_keys(checkout, named_paths(self.sandbox.settings, checkout.root))
        git_crypt.set_locked(self.worktree, keys is not None)

    def _inherit(self, env: Mapping[str, str]) -> dict[str, str]:
        requested = (*self.sandbox.settings.env, *self._access.env)
        passed = toolchains.passed_variables(env, requested)
        if "GEM_HOME" not in passed:
            passed |= toolchains.gem_variables(env, self.home)
        return passed | {
            "HOME": str(self.home),
            "MISE_TRUSTED_CONFIG_PATHS": "/",  # the sandbox confines what mise runs
        }

    def _servers(self, identities: Iterable[str]) -> tuple[str, ...]:
        """Return the background processes that a command left running, without the sandbox's helpers.

        `identities` lists all leftover processes as `PID:START` (process id and start time). This method also
        registers them with `Mirror.use_during`, so that they cannot tamper with Tessera's git commands.
        """
        everyone = list(identities)
        # A running process could tamper with the worktree. Track the helpers too: they live as long as
        # any sandboxed process does, even one that has avoided detection.
        self.worktree.mirror.use_during(everyone)
        servers = tuple(identity for identity in everyone if not _is_backend(identity))
        for _ in range(0 if servers else EXIT_POLLS_MAX):  # avoids the cost of the mirror
            if any(map(strays.is_alive, everyone)):
                self._repository.runtime.sleep(strays.POLL_SECONDS)
        return servers

    def _needed_by(self, program: str, env: Mapping[str, str]) -> list[Path]:
        """Return the extra paths that the sandbox must be able to read in order to run `program`.

        The list is empty for a program on `PATH` or in the worktree. Raise `OSError` if `program` does not
        exist.
        """
        if os.sep not in program:
            if shutil.which(program, path=self._search_path(env)) is None:
                raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), program)
            return []
        path = self.worktree.path / program
        path.lstat()
        return [] if any(map(path.is_relative_to, homes())) else toolchains.of_program(path, Path.home())

    def _is_source(self, path: Path, env: Mapping[str, str]) -> bool:
        """Return True for a directory of the checkout that only looks like a program's installation.

        It may hold ignored files, such as the `.env` of a workspace's package that has a `bin` directory.
        """
        checkout = self._repository.checkout
        real = path.resolve()
        if not (real.is_relative_to(checkout.root) and real.is_dir()) or str(path) in os.get_exec_path(env):
            return False
        is_environment = real.name == "node_modules" or (real / "pyvenv.cfg").exists()
        return not (is_environment or checkout.git.succeeds("check-ignore", "--quiet", str(real)))

    def _policy(self, env: Mapping[str, str], program: list[Path]) -> Policy:
        """Return the sandbox policy for a command, after creating its home and temporary directories."""
        settings = self.sandbox.settings
        access = self._access
        checkout = self._repository.checkout
        real_home = Path.home()
        state = homes()
        temporary = self.worktree.private / "tmp"
        tools = [path for path in toolchains.find(env, real_home, *state) if not self._is_source(path, env)]
        tools += package_settings.trusted_certificates(os.environ, real_home)
        read, write = (
            [checkout.root / os.path.expanduser(path) for path in paths]
            for paths in (settings.read, settings.write)
        )
        npmrc = None if os.path.lexists(self.worktree.path / ".npmrc") else checkout.root / ".npmrc"
        visible = filter(os.path.exists, [*tools, *read, *write])
        home.create(self.home, real_home, visible, npmrc, self._repository.clone.state)
        home.add_links(self.home, real_home, [*read, *write])
        temporary.mkdir(exist_ok=True)
        git_read, git_write = self.worktree.agent.sandbox_paths()
        shared = environment.cache_directories(self._repository.clone.state, self._settings.caches)
        private = [real_home, checkout.root, *(real_home / name for name in toolchains.CREDENTIALS)]
        parts = (part for known in PROGRAMS.values() for part in known.directories if part.logins)
        private += [part.path(os.environ).absolute() for part in parts]  # they also hold conversations
        rules = (  # of two rules for the same path, the later one wins
            (Mode.READ, [*tools, *program]),
            (Mode.HIDDEN, [*private, *toolchains.system_secrets()]),
            (Mode.READ, [*read, *access.read, *git_read]),
            (Mode.WRITE, [*write, *access.write, *git_write]),
            (Mode.WRITE, [self.worktree.path, self.home, temporary, *shared]),
            (Mode.HIDDEN, [*state, checkout.common_dir, checkout.root / ".tessera", *self.sandbox.secrets]),
            (Mode.HIDDEN, [signing_directory()]),
        )
        paths, links = policy.resolve((path, mode) for mode, group in rules for path in group)
        listed = allowed_hosts.for_settings(settings, self._repository.clone.state)
        hosts = None if settings.network == "open" else (*listed, *access.hosts)
        secrets = tuple(path for mode, group in rules if mode is Mode.HIDDEN for path in group)
        allowed = Policy(self.worktree.path, temporary, paths, links, hosts, secrets)
        return replace(allowed, mounts=tuple(siblings.mounts(self.worktree, settings, allowed)))


def _is_backend(identity: str) -> bool:
    """Return True if a process is one of the sandbox's own helpers, or has already exited.

    `identity` is `PID:START`: the process id and start time.
    """
    try:
        words = psutil.Process(int(identity.partition(":")[0])).cmdline()
        scripts = os.path.dirname(os.path.realpath(__file__))
        return not words or (PYTHON[0] in words and any(word.startswith(scripts) for word in words))
    except PROCESS_ERRORS:
        return True
