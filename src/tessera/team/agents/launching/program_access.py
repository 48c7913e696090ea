"""Give a sandboxed agent program access to its files, its credentials and its LLM provider's hosts.

The program keeps its settings and conversations in a private directory, one for each worktree and program.
The directory outlives the worktree, so that `tessera open` can find the conversation.

Never run an agent program on such a directory outside a sandbox. The agent may have planted settings there
that run code.

The files that an agent's command runs, such as `agent.py` in `python agent.py`, may be in the agent's
worktree or in the user's checkout. `locate_programs` finds them.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tessera.agent_programs import PROGRAMS
from tessera.agent_programs.claude import CLAUDE, STATE_FILE
from tessera.agent_programs.opencode import INLINE_SETTINGS, OPENCODE, SETTINGS_FILE
from tessera.agent_programs.record import AgentProgram
from tessera.core.limits import SECOND_US
from tessera.repository import untrusted_files
from tessera.repository.git.repository import Repository
from tessera.repository.git.state_directory import homes, remove_tree
from tessera.repository.git.worktree import Worktree
from tessera.repository.git.worktrees import name_of
from tessera.repository.permissions import hosts
from tessera.repository.processes import environment, program_settings
from tessera.repository.sandbox import toolchains
from tessera.repository.sandbox.launcher import SandboxLauncher
from tessera.repository.sandbox.policy import NO_ACCESS, Access
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.agents.launching import certificates, logins, users_files

RETENTION_SECONDS: Final = 30 * 24 * 3600  # after the program's last start
_CONVERSATIONS: Final = "conversations"
_ABOUT_OTHER_PROJECTS: Final = ("projects", "githubRepoPaths")
_INTERPRETER: Final = re.compile(r"(ba|da|z)?sh|python[\d.]*|node|ruby|perl")
_LITERAL_WORD: Final = r"""(?:'[^']*'|"[^"$`\\]*"|[\w@%+=:,./~-])+"""
_LITERAL_START: Final = re.compile(rf"(?:[ \t]*{_LITERAL_WORD}(?![^\s;|&<>]))*")
_ASSIGNMENT: Final = re.compile(r"\w+=")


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
        OSError: The state directory cannot be written, or a settings file is unreadable or invalid.
    """
    program = PROGRAMS.get(name)
    launcher = workspaces.launcher(worktree)
    environ = user_environment(workspaces)
    blanked = logins.withheld(name, environ)
    if program is None or not isinstance(launcher, SandboxLauncher):
        yield Granted(NO_ACCESS, blanked, program.config_directory(environ) if program else None)
        return
    root = private_directory(workspaces.repository, conversation or worktree.name, name)
    files = users_files.UsersFiles(
        program, environ, launcher.sandbox.settings, workspaces.repository.root, model
    )
    readable = seed(root, program, files, worktree.path)
    readable += [worktree.area / file for file in program.inherited_files]
    readable += [Path(environ[key]) for key in program.path_variables if os.path.isabs(environ.get(key, ""))]
    for path in filter(None, map(shutil.which, (name, *executables))):
        readable += toolchains.of_program(Path(path).absolute(), Path.home())
    access = Access(read=tuple(readable), write=(root,)) + _model_access(program, environ, model)
    env = {**program.sandbox_env, **blanked, **_redirect(program, root, launcher.create_home(), environ)}
    with logins.shared_login(program, root, environ, workspaces.repository.runtime, files.login):
        yield Granted(access, env, root / program.config.default)
    remove_expired(workspaces.repository, workspaces.repository.runtime.now_us())


def refresh_login(workspaces: Workspaces, name: str) -> None:
    """Refresh a program's login if it is due. Async code calls this in a thread before `program_access`."""
    if workspaces.sandbox is not None and name in PROGRAMS:
        logins.refresh_login(PROGRAMS[name], user_environment(workspaces), workspaces.repository.runtime)


def user_environment(workspaces: Workspaces) -> dict[str, str]:
    """Return this process's environment, plus the `env` variables under `[workspace]` in `swarm.toml`.

    Forge access tokens are removed. With a sandbox, opencode's inline settings are filtered like its files.
    """
    environ = environment.extended(workspaces.repository.without_tokens(os.environ), workspaces.settings.env)
    sandbox = workspaces.sandbox_settings
    if sandbox and users_files.has_inline_settings(environ, workspaces.settings, sandbox):
        environ[INLINE_SETTINGS], _ = users_files.inline_settings(environ, sandbox)
    return environ


def _model_access(program: AgentProgram, environ: Mapping[str, str], model: str | None) -> Access:
    """Return the certificates, variables and hosts that an agent program needs for its LLM providers."""
    settings = program_settings.read(program, environ)
    variables = program_settings.variables(program, settings, environ)
    providers = list(program.providers(settings, variables, model))
    names = [name for provider in providers for name in provider.variables]
    urls = (environment.expand(url, variables) for provider in providers for url in provider.urls)
    return Access(
        read=tuple(certificates.readable(variables)),
        env=(*program.option_variables, *program.path_variables, *names),
        hosts=tuple(dict.fromkeys(filter(None, map(hosts.entry_for_url, urls)))),
    )


def _redirect(program: AgentProgram, root: Path, home: Path, environ: Mapping[str, str]) -> dict[str, str]:
    """Point a sandboxed agent program at its private directories in `root`.

    Each directory is linked into `home`, the sandbox's home directory. Return the environment variables to
    set, such as `CODEX_HOME`.
    """
    env = {}
    if program is OPENCODE and INLINE_SETTINGS in environ:
        env[INLINE_SETTINGS] = environ[INLINE_SETTINGS]  # in place of the unfiltered one
    if file := users_files.extra_settings_file(program, environ):
        env[SETTINGS_FILE] = str(root / users_files.SETTINGS_DIRECTORY / file.name)
    for part in program.directories:
        if part.needs_variable and not os.path.isabs(environ.get(part.variable, "")):
            continue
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


def private_directory(repository: Repository, worktree_name: str, program: str) -> Path:
    """Return the private directory that holds an agent program's state for one worktree.

    The directory exists only if the program has run in a sandbox.
    """
    return repository.clone.state / _CONVERSATIONS / name_of(worktree_name) / name_of(program)


def seed(root: Path, program: AgentProgram, files: users_files.UsersFiles, worktree: Path) -> list[Path]:
    """Copy and link the user's settings for an agent program into its private directory `root`.

    Return the paths that the links point to. The caller must give the sandbox read access to them.

    If `root` cannot be written, for example because an agent damaged it, it is deleted and recreated. Any
    conversations saved there are lost.
    """
    try:
        return _seed(root, program, files, worktree)
    except OSError:
        remove_tree(root)
        return _seed(root, program, files, worktree)


def remove_expired(repository: Repository, now_us: int) -> None:
    """Delete the agent settings and conversations of removed worktrees, after 30 days without use."""
    in_use = {name_of(worktree.name) for worktree in repository.worktrees.all()}
    for path in repository.clone.state.glob(f"{_CONVERSATIONS}/*"):
        with suppress(OSError):  # another worker has deleted it
            if path.name not in in_use and now_us / SECOND_US - path.stat().st_mtime > RETENTION_SECONDS:
                remove_tree(path)


def _seed(root: Path, program: AgentProgram, files: users_files.UsersFiles, worktree: Path) -> list[Path]:
    root.mkdir(mode=0o700, parents=True, exist_ok=True)
    os.utime(root.parent)
    for part in program.directories:
        with untrusted_files.parent_of(root, f"{part.default}/any", create=True):
            pass  # only creates the directory, without following links
    for name, content in files.copies.items():
        untrusted_files.write(root, name, content)
    readable = []
    for name, path in files.links.items():
        with suppress(IsADirectoryError):  # the program has made its own
            untrusted_files.link(root, name, path)
        readable.append(path)
        if path.is_dir():  # single skills and commands are often links to a repository
            readable += (entry for entry in path.iterdir() if entry.is_symlink())
    if program is CLAUDE:
        _seed_claude(root, files, worktree)
    return readable


def _seed_claude(root: Path, files: users_files.UsersFiles, worktree: Path) -> None:
    """Set up Claude Code's private directory in `root` with the user's account and MCP servers.

    This also turns off Claude Code's start-up dialogs and its built-in sandbox.
    """
    private = Path(CLAUDE.config.default)
    state = {key: value for key, value in files.claude_state().items() if key not in _ABOUT_OTHER_PROJECTS}
    state["projects"] = {str(worktree): {"hasTrustDialogAccepted": True}}
    settings = files.claude_settings() | {
        "skipDangerousModePermissionPrompt": True,
        **CLAUDE.sandbox_settings,
    }
    for name, document in ((STATE_FILE, state), (CLAUDE.settings_files[0], settings)):
        untrusted_files.write(root, private / name, json.dumps(document).encode())


def locate_programs(
    argv: Sequence[str], workspaces: Workspaces, worktree: Worktree
) -> tuple[list[str], Access]:
    """Resolve the executable and script paths in `argv`, so that the command can run in `worktree`.

    Return the new command and the sandbox access needed to read those files. A relative path that is missing
    from the worktree, such as an untracked script, is resolved in the user's checkout.
    """
    argv = list(argv)
    root = workspaces.repository.root
    readable = []
    for index in _programs_in(argv):
        path = Path(os.path.expanduser(argv[index]))
        if not path.is_absolute():
            if os.path.lexists(worktree.path / path):
                continue
            path = Path(os.path.normpath(root / path))
            if os.path.realpath(path) != str(path):  # an agent may have landed the link
                continue
        if os.path.isfile(path):
            argv[index] = str(path)
            if not _is_managed(path, workspaces):
                readable += toolchains.of_program(path, Path.home())
    return argv, Access(read=tuple(readable))


def locate_programs_in_shell(line: str, workspaces: Workspaces, worktree: Worktree) -> tuple[str, Access]:
    """Resolve the executable and script paths in a shell command `line`, for running it in `worktree`.

    Return the new line and the sandbox access needed to read those files. Only the leading literal words are
    examined, up to the first `$`, `|`, `;` or similar.
    """
    start = _LITERAL_START.match(line)
    assert start is not None
    matches = list(re.finditer(_LITERAL_WORD, start[0]))
    words = ["".join(shlex.split(word[0])) for word in matches]
    located, access = locate_programs(words, workspaces, worktree)
    for word, before, after in reversed(list(zip(matches, words, located, strict=True))):
        if after != before:
            line = line[: word.start()] + shlex.quote(after) + line[word.end() :]
    return line, access


def _programs_in(argv: Sequence[str]) -> list[int]:
    """Return the indexes of the words in `argv` that are file paths of an executable or script.

    For example, the result is `[0]` for `./agent -v`. For `python agent.py` it is `[1]`, because a bare
    command name such as `python` is not a path.
    """
    words = [
        index
        for index, word in enumerate(argv)
        if word not in ("env", "exec") and not word.startswith("-") and not _ASSIGNMENT.match(word)
    ]
    if not words:
        return []
    program = argv[words[0]]
    script = words[1:2] if _INTERPRETER.fullmatch(os.path.basename(program)) else []
    return [words[0], *script] if os.sep in program else script


def _is_managed(path: Path, workspaces: Workspaces) -> bool:
    """Return True if `path` is in Tessera's state directory or in a directory that agents can write to.

    An agent could replace the file at `path` with a link to a private directory. If the result is True, the
    caller must not make the link's destination readable in the sandbox.
    """
    settings = workspaces.sandbox_settings
    root = workspaces.repository.root
    writable = [root / os.path.expanduser(entry) for entry in (settings.write if settings else ())]
    managed = {directory.resolve() for directory in (*homes(), *writable)}
    resolved = map(Path.resolve, (path, *path.parents))
    return any(not managed.isdisjoint((above, *above.parents)) for above in resolved)
