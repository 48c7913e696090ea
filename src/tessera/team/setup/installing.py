"""Separate the installation of dependencies, which can be reused, from what builds the project itself."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

from tessera.team.setup.python import PIP
from tessera.team.setup.toolchain import Toolchain


class _SetupCommands(NamedTuple):
    """A toolchain's part of `install` and of `setup`."""

    install: Sequence[str]
    setup: Sequence[str]


def _split_setup(toolchain: Toolchain) -> _SetupCommands:
    """Split a toolchain's setup. Everything stays in `setup` unless the package manager allows a split."""
    commands = toolchain.setup
    if toolchain.scripts is not None:
        return _SetupCommands(commands[:1], [*toolchain.scripts, *commands[1:]])
    if toolchain.name == "pip":  # it cannot leave out the project, but always installs that again
        words = shlex.split(" ".join(commands))
        paths = [re.sub(r"\[.*", "", path) for option, path in pairwise(words) if option == "-e"]
        own = " ".join(f"-e {shlex.quote(path)}" for path in dict.fromkeys(paths))
        return _SetupCommands(commands, [f"{PIP} --no-deps {own}"] if own else [])
    if toolchain.name == "uv" and commands:
        sync, *additions = commands
        # Bytecode that the tests write is not kept.
        install = [f"{sync} --no-install-workspace --compile-bytecode", *additions]
        return _SetupCommands(install, [f"{sync} --inexact" if additions else sync])
    if toolchain.name == "Poetry":
        whole = next(command for command in commands if "poetry install" in command)
        return _SetupCommands(
            [f"{each} --no-root --compile" if each == whole else each for each in commands], [whole]
        )
    return _SetupCommands([], commands)
