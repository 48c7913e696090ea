"""The processes that `swarm.toml` asks for, each as the words of a command of `tessera`."""

from __future__ import annotations

import hashlib
import platform
import socket
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

import msgspec

from tessera.core.limits import WORKER_CHARS_MAX
from tessera.core.runtime import Runtime
from tessera.core.settings import from_environ
from tessera.swarm.config import Agents, Swarm
from tessera.wake import Client, WakeError, gita_registry

POLL_SECONDS = 2  # between an idle agent's two looks for work
LIVE_POLLS_A_SECOND = 4  # of all sessions of a block together, for each has a worker of its own
Commands = dict[str, list[str]]  # by the name of the worker, or of the service


def agents(swarm: Swarm, root: Path, into: str) -> Commands:
    """A worker for each block of agents, or for each of its live sessions."""
    found = {}
    for name, one in named_agents(swarm):
        worker = _worker(name, root)
        where = _options(worker=worker, repository=root, base=into)
        found[worker] = ["work", one.all_queues[0], "--land", *where, *_how(one, swarm)]
    return found


def named_agents(swarm: Swarm) -> Iterator[tuple[str, Agents]]:
    """The names of those workers as `tessera top` shows them, each with its block."""
    for number, one in enumerate(swarm.agents, start=1):
        name = f"{_program(one)}-{number}"
        if one.live and one.count > 1:
            yield from ((f"{name}-{seat + 1}", one) for seat in range(one.count))
        else:
            yield name, one


def landers(swarm: Swarm, root: Path, into: str) -> Commands:
    """For each queue a worker that lands its branches."""
    how = _options(repository=root, into=into, check=swarm.landing.check, push=swarm.landing.push)
    words = [*how, *(["--force"] if swarm.landing.force else [])]
    names = {queue: _worker(f"landing-{queue}", root) for queue in swarm.queues}
    return {worker: ["land", queue, f"--worker={worker}", *words] for queue, worker in names.items()}


def services(swarm: Swarm, root: Path, env: Mapping[str, str], runtime: Runtime) -> Commands:
    """The pages. For live sessions also the wake service, by which mail and people reach them: if the
    repository has a name to be woken by, and no such service runs yet.
    """
    found = {"the pages": ["serve", "--port", str(_port(env) if swarm.port is None else swarm.port)]}
    registry = gita_registry.Registry(gita_registry.registry_path(env), runtime)
    if any(one.live for one in swarm.agents) and registry.name_of(root) is not None:
        try:
            Client().ping()
        except WakeError:
            found["the wake service"] = ["wake", "serve"]
    return found


def _how(one: Agents, swarm: Swarm) -> Iterator[str]:
    poll = max(POLL_SECONDS, one.count / LIVE_POLLS_A_SECOND) if one.live else POLL_SECONDS
    yield from _options(
        poll=poll,
        prompt=one.prompt,
        mode=one.mode,
        task_usd=one.task_usd,
        account=one.account or (one.command and _program(one)),
        task_tokens=one.task_tokens,
        parallel=1 if one.live else one.count,
        agent=one.program,
    )
    yield from _each("also", one.all_queues[1:])
    yield from _each("allow", one.allow)
    yield from _each("effect", one.effect_classes)
    for queue in swarm.budgets.keys() & one.all_queues:
        bounds = msgspec.structs.asdict(swarm.budgets[queue])
        yield from _each("budget", (f"{queue}.{name}={bound}" for name, bound in bounds.items() if bound))
    if one.command is not None:
        yield from ("--worktree", "--", "/bin/sh", "-c", one.command)
    elif one.live:
        yield "--live"
    else:
        beside = (
            other for other in swarm.agents if not other.live and {*other.all_queues} & {*one.all_queues}
        )
        others = (other for other in beside if other.program not in (None, one.program))
        yield from _each("resume", (msgspec.json.encode(other).decode() for other in others))


def _program(one: Agents) -> str:
    return Path(one.runs.split()[0]).name


def _options(**given: object) -> list[str]:
    return [f"--{name.replace('_', '-')}={value}" for name, value in given.items() if value]


def _each(option: str, values: Iterable[str]) -> list[str]:
    return [f"--{option}={value}" for value in values]


def _worker(name: str, root: Path) -> str:
    """How the log shows a worker: with its machine and repository. No two swarms have the same names."""
    whole = f"{name}@{platform.node()}:{root}"
    if len(whole) <= WORKER_CHARS_MAX:
        return whole
    return whole[: WORKER_CHARS_MAX - 8] + hashlib.sha256(whole.encode()).hexdigest()[:8]


def _port(env: Mapping[str, str]) -> int:
    """The service's usual port, or any free one if another repository's swarm has that."""
    port = from_environ(env).port
    return port if is_free(port) else 0


def is_free(port: int) -> bool:
    """Whether a service could listen there."""
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True
