"""The scripts that package managers run for a project itself, and whether `setup` can repeat them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

# `setup` can repeat only the first kind.
REPEATED_SCRIPTS: Final = ("preinstall", "postinstall", "prepare")
_OTHER_SCRIPTS: Final = ("install", "prepublish", "preprepare", "postprepare", "pnpm:devPreinstall")
# These can run twice, and leave nothing of the project among the dependencies. Any other command might.
_REPEATABLE: Final = re.compile(
    r"""(npx\ (-y\ )?)?(
        husky(\ [\w./\ ]+)? | lefthook\ install | simple-git-hooks | only-allow\ \w+ | is-ci | true | exit\ 0
        | tsc(\ [\w./\ -]+)? | (p?npm|yarn|bun)(\ run)?\ (build|compile) | preconstruct\ (dev|build)
    )""",
    re.VERBOSE,
)


def can_repeat_install(scripts: Mapping[str, object]) -> bool:
    """Return True if `setup` can do all that the install scripts among a package's `scripts` do."""
    texts = (str(scripts[name]) for name in REPEATED_SCRIPTS if name in scripts)
    commands = (command.strip() for text in texts for command in re.split(r"&&|\|\|", text))
    return scripts.keys().isdisjoint(_OTHER_SCRIPTS) and all(map(_REPEATABLE.fullmatch, commands))
