"""The sandbox backend that runs commands through a user-supplied wrapper, such as `docker run`.

See docs/reference/sandbox.md for an example.
"""

from __future__ import annotations

import os
import shlex
import shutil
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Final

from tessera.repository.processes import strays
from tessera.repository.processes.launcher import Command
from tessera.repository.sandbox import toolchains
from tessera.repository.sandbox.backend import Backend
from tessera.repository.sandbox.policy import Mode, Policy

# A script that sets the command's variables. It is not an argument, because any user can read those.
SCRIPT: Final = "TESSERA_SANDBOX_ENV"
PLACEHOLDERS: Final = {Mode.READ: "{read}", Mode.WRITE: "{write}"}
# The wrapper is not confined, so it must not look for files in the worktree.
_OUTSIDE: Final = ("/bin/sh", "-c", 'cd / && exec "$@"', "sh")
_INSIDE: Final = ("/bin/sh", "-c", f'eval "${{{SCRIPT}:?the wrapper must pass it on}}" && exec "$@"', "sh")


class Wrapper(Backend):
    """Runs each command through the user's `wrapper` command line, such as `docker run ...`.

    The wrapper itself gets the worker's environment. The sandboxed command gets only the variables that are
    known to be harmless or are explicitly allowed.
    """

    name = "wrapper"

    @cached_property
    def _program(self) -> str | None:
        program = os.path.expanduser(self.settings.wrapper[0])
        found = shutil.which(program) if os.path.isabs(program) or os.sep not in program else None
        return found and os.path.abspath(found)

    def problem(self) -> str | None:
        """Return why the user's sandbox command (the `wrapper` setting) cannot be used, or None if it can.

        Its executable must exist. It also cannot be combined with `backend`, or with a restricted network.
        """
        if self.settings.backend != "auto":
            return "it replaces the backend: remove either `wrapper` or `backend`"
        if self._program is None:
            return f"cannot find {self.settings.wrapper[0]}: name a program on PATH, or give an absolute path"
        if self.settings.network != "open":
            return 'Tessera cannot restrict its network: set `network = "open"`, and use its own options'
        return None

    def confine(self, policy: Policy, argv: Sequence[str], env: Mapping[str, str]) -> Command:
        """Return the user's `wrapper` command line, with `argv` appended.

        The placeholders `{read}` and `{write}` are replaced with the policy's readable and writable paths.
        """
        assert self._program is not None
        outer = {name: value for name, value in os.environ.items() if not name.startswith("TESSERA_")}
        outer |= {name: env[name] for name in strays.marks(policy.directory) if name in env}
        unset = [word for name in outer if name != "PATH" for word in ("-u", name)]
        outer[SCRIPT] = " && ".join(_script(policy, env))
        grants = [*policy.grants(), (self._short_paths.holder(policy), Mode.READ)]
        wrapper = [self._program, *_expand(self.settings.wrapper[1:], grants)]
        return Command([*_OUTSIDE, *wrapper, "/usr/bin/env", *unset, *_INSIDE, *argv], outer)

    def warnings(self) -> list[str]:
        """Return the whole description, because Tessera cannot tell what the wrapper enforces."""
        return self.describe()

    def describe(self) -> list[str]:
        """Return a notice that Tessera leaves isolation to the configured wrapper, such as `docker`."""
        program = self.settings.wrapper[0]
        return [
            f"Tessera only filters the environment. Files, processes and the network are up to {program}."
        ]


def _script(policy: Policy, env: Mapping[str, str]) -> Iterator[str]:
    yield f"unset {SCRIPT}"
    yield f"cd {shlex.quote(str(policy.directory))}"
    for name, value in env.items():
        if name == "PATH":  # a container has programs in other places
            yield f'export PATH={shlex.quote(value)}"${{PATH:+:$PATH}}"'
        elif name.isascii() and name.isidentifier():
            yield f"export {name}={shlex.quote(value)}"


def _expand(arguments: Sequence[str], grants: Sequence[tuple[Path, Mode]]) -> Iterator[str]:
    """Expand `{read}` and `{write}` in the `arguments` of the user's sandbox command (`docker run ...`).

    An argument with `{read}` is repeated for each readable path in `grants`, and one with `{write}` for each
    writable path. Read-only system directories such as /usr are skipped.
    """
    system = tuple(os.path.join(path, "") for path in toolchains.SYSTEM)
    grants = [
        (path, mode) for path, mode in grants if mode is Mode.WRITE or not f"{path}/".startswith(system)
    ]
    for argument in arguments:
        if modes := [mode for mode, placeholder in PLACEHOLDERS.items() if placeholder in argument]:
            yield from (
                argument.replace(PLACEHOLDERS[mode], str(path)) for path, mode in grants if mode in modes
            )
        else:
            yield argument
