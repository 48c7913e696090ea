"""Reject mistakes in `swarm.toml` and in a task list before `tessera up` changes anything."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from tessera.core.errors import InvalidRequest
from tessera.core.names import EFFECT_CLASSES
from tessera.swarm.config import FILE, Swarm
from tessera.swarm.runners import missing_access
from tessera.swarm.runners.programs import program

if TYPE_CHECKING:
    from tessera.plans.tasks import PlannedTask

_PLAIN_NAME: Final = re.compile(r"\w[\w.-]*")  # not a path, an assignment or other shell syntax


def require_programs(swarm: Swarm, say: Callable[[str], object]) -> None:
    """Raise `InvalidRequest` if an agent program or command that `swarm` uses is not installed.

    If a program needs an Agent Client Protocol adapter (an npm package), this installs the adapter.
    """
    for warning in missing_access.warnings(swarm, os.environ):
        say(f"warning: {warning}")
    for block in filter(None, (*swarm.agents, swarm.review.agent)):
        if block.live:
            from tessera.swarm.runners.live import session
            from tessera.swarm.sandbox.sandbox import Sandbox

            session.check(block.runs, Sandbox.open(swarm.sandbox, say))
        elif block.program is not None:
            for name in (block.program, *(one.program for one in block.fallback if one.program)):
                program(name, say)
        elif _PLAIN_NAME.fullmatch(name := block.runs.split()[0]) and not _is_shell_command(name):
            raise InvalidRequest(f"{FILE}: command: {name} is not installed, or not in the PATH")


def require_forge(swarm: Swarm, env: Mapping[str, str], say: Callable[[str], object]) -> None:
    """Check the access token for the swarm's forge (such as GitHub), if the swarm uses one.

    Raise `InvalidRequest` if the token is missing or lacks access.
    """
    if swarm.forge is not None and swarm.forge.is_polled:
        from tessera.swarm.forges import connect

        for message in connect.check(swarm.forge, env):
            say(message)


def require_agents_for(tasks: Sequence[PlannedTask], swarm: Swarm) -> None:
    """Raise `InvalidRequest` if any of `tasks` has no agent that is allowed to run it.

    An agent may run a task if it works on the task's queue and its `effect_classes` setting includes the
    task's level of side effects, such as `write-repo`.
    """
    for task in tasks:
        blocks = [block for block in swarm.agents if task.request["queue"] in block.all_queues]
        effect = task.request.get("effect_class", "read")
        if not any(effect in (block.effect_classes or EFFECT_CLASSES) for block in blocks):
            raise InvalidRequest(
                f"{task.item.place}: no agent in {FILE} takes tasks of the effect class {effect!r}:"
                f" {task.item.label}. Add {effect!r} to `effect_classes` under [[agents]], or change the"
                " task's allowed side effects with `effect=` in the task list"
            )


def _is_shell_command(name: str) -> bool:
    """Return True if a name is a program, or a builtin or keyword of the shell."""
    argv = ["/bin/sh", "-c", 'command -v "$0"', name]
    return subprocess.run(argv, capture_output=True, check=False).returncode == 0  # noqa: S603
