"""`tessera work` on a repository: sets up the handler for an agent, a live session or a plain command."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import click
import msgspec

from tessera.core.errors import InvalidRequest
from tessera.core.runtime import real_runtime
from tessera.core.temporary_directories import TemporaryDirectory, sweep
from tessera.library import Tessera
from tessera.swarm.config import Agents
from tessera.swarm.git.repository import Repository
from tessera.swarm.landing import handler as landing
from tessera.swarm.runners import commit_check, task_prompt
from tessera.swarm.runners.agent_limits import AgentLimits, Budget
from tessera.swarm.runners.checkpoint import Checkpoint
from tessera.swarm.runners.handler import FOLDERS, Settings, Trouble, WorktreeHandler
from tessera.swarm.runners.permissions import Rules
from tessera.swarm.runners.programs import Program, program
from tessera.swarm.runners.task_costs import TaskBudget, Used
from tessera.swarm.runners.usage_limits import quotes_limit
from tessera.swarm.workspace import editable_installs, strays
from tessera.worker import Context, Failed, Release
from tessera.worker.circuit_breaker import CircuitBreaker
from tessera.worker.command_handler import CommandHandler
from tessera.worker.slots import MayClaim

_say = partial(click.echo, err=True)


@dataclass(frozen=True)
class Options:
    """The options of `tessera work` that are about a repository."""

    agent: str | None
    live: bool
    worktree: bool
    resume: Sequence[str]
    repository: Path
    base: str | None
    prompt: str
    allow: Sequence[str]
    mode: str | None
    land: bool
    task_usd: float | None
    task_tokens: int | None
    day_usd: float | None
    day_tokens: int | None
    budget: Sequence[str]
    account: str | None


class WorktreeCommandHandler(WorktreeHandler):
    """Runs a command for each lease, with the prompt on its standard input. What it prints is its answer."""

    rules = task_prompt.FOR_COMMANDS
    continues_work = False

    def __init__(self, settings: Settings, command: tuple[str, ...], breaker: CircuitBreaker | None) -> None:
        super().__init__(settings)
        self._command = (os.path.abspath(command[0]), *command[1:]) if os.sep in command[0] else command
        self._breaker = breaker

    async def _work(self, context: Context, saved: Checkpoint, prompt: str, used: Used) -> str | None:
        folder = saved.worktree.path
        with TemporaryDirectory(FOLDERS) as scratch:
            env = await asyncio.to_thread(
                commit_check.environment, self._repository, folder, scratch / "hooks", os.environ
            )
            env |= {**self._settings.store_env, **strays.marks(folder)}
            env |= editable_installs.environment(self._repository.root, folder, os.environ)
            handler = CommandHandler(self._command, env, text=True, breaker=self._breaker, warn=_say)
            try:
                said = await handler.run(context.lease, context, f"{prompt}\n".encode(), folder)
            except Failed as failure:
                if quotes_limit(str(failure)):
                    raise Trouble(str(failure)) from failure
                raise
            finally:
                await asyncio.to_thread(strays.end_of_worktree, folder)
        return None if isinstance(said, Release) else said


@contextmanager
def handler_for(
    given: Options,
    store: Tessera,
    queues: Sequence[str],
    worker: str,
    env: Mapping[str, str],
    *,
    command: tuple[str, ...],
    breaker: CircuitBreaker | None,
    poll_seconds: float,
) -> Iterator[tuple[WorktreeHandler, MayClaim]]:
    """The handler, and what says whether a task may be claimed. Refuses wrong settings with
    `invalid_request`. Ends what agents of a worker that was killed have left running.
    """
    try:
        Rules(given.allow)  # a wrong rule is refused before anything starts
    except ValueError as error:
        raise InvalidRequest(str(error)) from None
    named = partial(_settings, given, store, queues, worker, env)
    if given.agent is None:
        settings = named(Path(command[0]).name)
        yield WorktreeCommandHandler(settings, command, breaker), settings.limits.may_claim
    elif given.live:
        from tessera.swarm.runners.live.handler import LiveHandler
        from tessera.swarm.runners.live.session import LiveSession

        settings = named(given.agent)
        with closing(LiveSession(settings, worker, given.allow, given.mode)) as session:
            _say(f"tessera open {session.name}   lets you sit down at a live session of {given.agent}")
            handler = LiveHandler(settings, session, store, poll_seconds)
            yield handler, handler.may_claim
    else:
        from tessera.swarm.runners.acp import Agent, AgentHandler  # its SDK takes a second to load

        agents = [
            Agent(_program(one), Rules(one.allow), TaskBudget(one.task_usd, one.task_tokens))
            for one in _blocks(given)
        ]
        settings = named(agents[0].program.name)
        yield AgentHandler(settings, agents), settings.limits.may_claim


def _blocks(given: Options) -> list[Agents]:
    """The worker's own program with its settings, then those that it resumes."""
    own = Agents(
        given.agent,
        allow=tuple(given.allow),
        mode=given.mode,
        task_usd=given.task_usd,
        task_tokens=given.task_tokens,
    )
    try:
        return [own, *(msgspec.json.decode(text, type=Agents) for text in given.resume)]
    except msgspec.DecodeError as error:
        raise InvalidRequest(f'--resume takes JSON like {{"program": "codex"}}: {error}') from None


def _program(block: Agents) -> Program:
    found = program(block.runs, _say)
    return msgspec.structs.replace(found, mode=block.mode or found.mode)


def _settings(
    given: Options, store: Tessera, queues: Sequence[str], worker: str, env: Mapping[str, str], name: str
) -> Settings:
    repository, runtime = Repository(given.repository), real_runtime()
    base = given.base or repository.current_branch()
    repository.commit_of(base)
    for queue in queues if given.land else ():
        landing.define_queue_for(store, queue)
    limits = AgentLimits(store, _budgets(given, queues), worker, given.account or name, _say, runtime)
    sweep(FOLDERS)
    strays.end_of_dead_owners(repository.folder())
    budget = TaskBudget(given.task_usd, given.task_tokens)
    return Settings(name, repository, base, given.prompt, given.land, budget, limits, env, _say, runtime)


def _budgets(given: Options, queues: Sequence[str]) -> dict[str, Budget]:
    bounds: dict[str, dict[str, object]] = {
        queue: {"day_usd": given.day_usd, "day_tokens": given.day_tokens} for queue in queues
    }
    for told in given.budget:
        named, _, number = told.partition("=")
        queue, _, name = named.rpartition(".")
        if queue and queue not in queues:
            raise InvalidRequest(f"--budget {told}: this worker has no queue {queue}")
        for one in [queue] if queue else queues:
            bounds[one][name] = number
    try:
        return msgspec.convert(bounds, dict[str, Budget], strict=False)
    except msgspec.ValidationError:
        names = ", ".join(Budget.__struct_fields__)
        raise InvalidRequest(
            f"--budget takes one of {names} with a number above 0, such as usd=200"
        ) from None
