"""Give a sandboxed agent program access to its files, its credentials and its LLM provider's hosts."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tessera.agent_programs import PROGRAMS
from tessera.agent_programs.record import AgentProgram
from tessera.repository import untrusted_files
from tessera.repository.git.worktree import Worktree
from tessera.repository.permissions import hosts
from tessera.repository.processes import environment, program_settings
from tessera.repository.sandbox import package_settings, toolchains
from tessera.repository.sandbox.launcher import SandboxLauncher
from tessera.repository.sandbox.policy import NO_ACCESS, Access
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.agents.launching import login_refresh, logins, program_state


@dataclass(frozen=True)
class Granted:
    """The sandbox access and the environment variables with which to start an agent program."""

    access: Access
    env: Mapping[str, str]
    config_directory: Path | None = None  # of a known program; in a sandbox, its content is the agent's


@contextmanager
def program_access(
    workspaces: Workspaces,
    worktree: Worktree,
    name: str,
    *,
    model: str | None = None,
    executables: Sequence[str] = (),
    conversation: str | None = None,
) -> Iterator[Granted]:
    """Context manager that sets up an agent program's settings, login and access in a sandbox.

    Run the agent program inside the `with` block, during which it has the user's current access tokens.
    Without a sandbox, this only withholds a key that the user has declined. A program that Tessera does not
    know gets only the access that `[sandbox]` lists.

    Args:
        workspaces: Provides the repository and the sandbox.
        worktree: The worktree in which the program will run.
        name: The name of the program's executable.
        model: The `model` setting, which can select a provider.
        executables: Other executables that the program needs, such as Node.js.
        conversation: To resume a conversation from another worktree, the name of that worktree.

    Raises:
        OSError: The state directory cannot be written.
    """
    program = PROGRAMS.get(name)
    launcher = workspaces.launcher(worktree)
    environ = user_environment(workspaces)
    blanked = logins.withheld(name, environ)
    if program is None or not isinstance(launcher, SandboxLauncher):
        yield Granted(NO_ACCESS, blanked, program.config_directory(environ) if program else None)
        return
    root = program_state.private_directory(workspaces.repository, conversation or worktree.name, name)
    readable = program_state.seed(root, program, environ, worktree.path)
    readable += [worktree.area / file for file in program.inherited_files]
    readable += [Path(environ[key]) for key in program.path_variables if os.path.isabs(environ.get(key, ""))]
    for path in filter(None, map(shutil.which, (name, *executables))):
        readable += toolchains.of_program(Path(path).absolute(), Path.home())
    access = Access(read=tuple(readable), write=(root,)) + _model_access(program, environ, model)
    env = {**program.sandbox_env, **blanked, **_redirect(program, root, launcher.create_home(), environ)}
    with login_refresh.shared(program, root, environ, workspaces.repository.runtime):
        yield Granted(access, env, root / program.config.default)
    program_state.remove_expired(workspaces.repository, workspaces.repository.runtime.now_us())


def refresh_login(workspaces: Workspaces, name: str) -> None:
    """Refresh a program's login if it is due. Async code calls this in a thread before `program_access`."""
    if workspaces.sandbox is not None and name in PROGRAMS:
        login_refresh.refresh(PROGRAMS[name], user_environment(workspaces), workspaces.repository.runtime)


def user_environment(workspaces: Workspaces) -> dict[str, str]:
    """Return this process's environment, plus the `env` variables under `[workspace]` in `swarm.toml`.

    Forge access tokens are removed.
    """
    return environment.extended(workspaces.repository.without_tokens(os.environ), workspaces.settings.env)


def _model_access(program: AgentProgram, environ: Mapping[str, str], model: str | None) -> Access:
    """Return the certificates, variables and hosts that an agent program needs for its LLM providers."""
    settings = program_settings.read(program, environ)
    seen = program_settings.variables(program, settings, environ)
    providers = list(program.providers(settings, seen, model))
    names = [name for provider in providers for name in provider.variables]
    urls = (environment.expand(url, seen) for provider in providers for url in provider.urls)
    return Access(
        read=tuple(
            package_settings.public_certificates(
                seen.get(name, "") for name in package_settings.AUTHORITY_VARIABLES
            )
        ),
        env=(*program.option_variables, *program.path_variables, *names),
        hosts=tuple(dict.fromkeys(filter(None, map(hosts.entry_for_url, urls)))),
    )


def _redirect(program: AgentProgram, root: Path, home: Path, environ: Mapping[str, str]) -> dict[str, str]:
    """Point a sandboxed agent program at its private directories in `root`.

    Each directory is linked into `home`, the sandbox's home directory. Return the environment variables to
    set, such as `CODEX_HOME`.
    """
    env = {}
    for part in program.directories:
        location = root / part.default
        try:
            untrusted_files.link(home, part.default, location)
        except OSError:
            pass
        else:
            # XDG variables affect other tools too, so rely on the link unless the user has set one.
            if part.variable.startswith("XDG_"):
                if part.variable not in environ:
                    continue
                location = home / part.default
        if part.variable:
            env[part.variable] = str(location.parent if part.subdirectory else location)
    return env
