"""Reject mistakes in `swarm.toml` and in a task list before a supervisor changes anything."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from tessera.changes import proofs
from tessera.core.errors import InvalidRequest
from tessera.core.names import EFFECT_CLASSES
from tessera.core.runtime import Runtime
from tessera.repository.config import FILE, Agents, TeamConfig
from tessera.repository.git import remote
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.command import GitError
from tessera.repository.git.remote import NO_LOGIN, require_token_command_outside
from tessera.team.agents.launching import left_out, missing_access, programs

if TYPE_CHECKING:
    from tessera.plans.tasks import PlannedTask

_PLAIN_NAME: Final = re.compile(r"\w[\w.-]*")  # not a path, an assignment or other shell syntax
_PUSH_DENIED: Final = re.compile(r"returned error: 403|Permission (to \S+ )?denied|marked as read only")
_PUSH_ADVICE: Final = (
    "Git's credentials, or the forge's token if git has none, need write access to the repository. A token"
    " needs {}."
)
_GITHUB_PUSH: Final = (
    'the scope `repo` (classic), "Contents: Read and write" (fine-grained, App) or `contents: write`'
    " (Actions)"
)


def warn_of_missing_access(settings: TeamConfig, checkout: Checkout, say: Callable[[str], object]) -> None:
    """Print a warning for each login or file that the agent programs need, but would not get."""
    for warning in missing_access.all_warnings(settings, checkout, os.environ):
        say(f"warning: {warning}")
    for note in left_out.settings_notes(settings, checkout, os.environ):
        say(f"note: {note}")


def require_programs(settings: TeamConfig, say: Callable[[str], object]) -> None:
    """Raise `InvalidRequest` if an agent program or command that `settings` uses is not installed.

    If a program needs an Agent Client Protocol adapter (an npm package), this installs the adapter.
    """
    for block in filter(None, (*settings.agents, settings.review.agent)):
        require_program(block, settings, say)


def require_program(block: Agents, settings: TeamConfig, say: Callable[[str], object]) -> None:
    """Raise `InvalidRequest` if the program or command of one block is not installed. Install its adapter."""
    if block.live:
        from tessera.repository.sandbox.sandbox import Sandbox
        from tessera.team.agents.live import session

        session.check(block.runs, Sandbox.open(settings.sandbox, say))
    elif block.program is not None:
        for name in (block.program, *(fallback.program for fallback in block.fallback if fallback.program)):
            programs.find_program(name, say)
    elif _PLAIN_NAME.fullmatch(name := block.runs.split()[0]) and not _is_shell_command(name):
        raise InvalidRequest(f"{FILE}: command: {name} is not installed, or not in the PATH")


def require_forge(
    settings: TeamConfig,
    checkout: Checkout,
    env: Mapping[str, str],
    say: Callable[[str], object],
    runtime: Runtime,
) -> None:
    """Check that git can push, and that the token and rules of the team's forge allow its work.

    Raise `InvalidRequest` with all problems that were found.
    """
    forge = settings.forge
    if forge is None:
        return
    from tessera.repository.forges import connect

    require_token_command_outside(forge, checkout.root)
    landing = replace(settings.landing, sign=checkout.signs(settings.landing.sign))
    problems = []
    uses_token = False
    env = {**env, **{name: checkout.git.env[name] for name in ("GIT_AUTHOR_EMAIL", "GIT_COMMITTER_EMAIL")}}
    if landing.push:
        landing = replace(landing, into=landing.into or checkout.current_branch())
    try:
        uses_token = bool(
            landing.push and remote.try_push(checkout, landing.push, connect.PROBE_BRANCH, forge, runtime)
        )
    except GitError as error:
        if NO_LOGIN.search(str(error)) or _PUSH_DENIED.search(str(error)):
            needed = _GITHUB_PUSH if forge.address.is_github else "the scope write:repository"
            problems.append(f"git cannot push:\n{error}\n{_PUSH_ADVICE.format(needed)}")
        else:
            say(f"warning: could not check that git can push: {error}")
    try:
        for message in (
            connect.check(forge, env, runtime, landing, pushes_with_token=uses_token)
            if forge.is_polled
            else ()
        ):
            say(message)
    except InvalidRequest as error:
        problems.insert(0, error.detail)
    if problems:
        raise InvalidRequest("\n".join(problems))


def require_agents_for(tasks: Sequence[PlannedTask], settings: TeamConfig) -> None:
    """Raise `InvalidRequest` if any of `tasks` has no agent that is allowed to run it.

    An agent may run a task if it works on the task's queue and its `effect_classes` setting includes the
    task's level of side effects, such as `write-repo`. A task with a proof also needs the sandbox.
    """
    for task in tasks:
        if task.item.proof and not settings.sandbox.enabled:
            raise InvalidRequest(f"{task.item.place}: {proofs.NO_SANDBOX}. {proofs.SANDBOX_ADVICE}")
        blocks = [block for block in settings.agents if task.request["queue"] in block.all_queues]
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
