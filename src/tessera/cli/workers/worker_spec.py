"""Convert the flags of `tessera work` and `tessera land` to a `WorkerSpec`.

A `WorkerSpec` holds all settings of one worker that runs coding agents or merges (lands) their branches.
Flags override the repository's `swarm.toml`.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import asdict, replace

from tessera.cli.common.confinement import read_settings
from tessera.core.errors import InvalidRequest
from tessera.repository import config
from tessera.repository.config import (
    ANSWER_WAIT_SECONDS,
    Agents,
    Budget,
    Landing,
)
from tessera.repository.git.checkout import Checkout
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.supervisor.specs import reviewers_in, with_shared_settings


@dataclass(frozen=True)
class AgentFlags:
    """The flags of `tessera work` that apply only when it runs coding agents in a git repository."""

    agent: str | None
    live: bool
    worktree: bool
    resume: Sequence[str]
    repository: Path
    config: str | None
    sandbox: bool | None
    keep_settings: bool
    base: str | None
    prompt: str
    allow: Sequence[str]
    answer_wait: float | None
    mode: str | None
    model: str | None
    land: bool
    task_usd: float | None
    task_tokens: int | None
    day_usd: float | None
    day_tokens: int | None
    budget: Sequence[str]
    account: str | None


def for_agents(
    flags: AgentFlags,
    name: str,
    queues: tuple[str, ...],
    command: tuple[str, ...],
    *,
    parallel: int,
    effect_classes: tuple[Any, ...],
    addresses: tuple[str, ...],
    poll_seconds: float,
) -> WorkerSpec:
    """Build the `WorkerSpec` for running coding agents from the flags of `tessera work`.

    Raise `InvalidRequest` if a flag is invalid.
    """
    try:
        agents = Agents(
            program=flags.agent,
            command=shlex.join(command) or None,
            live=flags.live,
            count=parallel,
            queues=queues,
            effect_classes=effect_classes,
            prompt=flags.prompt,
            allow=tuple(flags.allow),
            answer_wait_seconds=ANSWER_WAIT_SECONDS if flags.answer_wait is None else flags.answer_wait,
            mode=flags.mode,
            task_usd=flags.task_usd,
            task_tokens=flags.task_tokens,
            account=flags.account or (Path(command[0]).name if command else None),
            model=flags.model,
        )
    except ValueError as error:
        raise InvalidRequest(str(error)) from None
    try:
        resumes = tuple(msgspec.json.decode(text, type=Agents) for text in flags.resume)
    except msgspec.DecodeError as error:
        raise InvalidRequest(
            f'--resume takes an agent\'s settings as a JSON object, such as {{"program": "codex"}}: {error}'
        ) from None
    spec = WorkerSpec(
        name,
        str(flags.repository.absolute()),
        queues,
        agents,
        argv=command,
        resumes=resumes,
        lands=flags.land,
        addresses=addresses,
        budgets=budgets_of(flags, queues),
        slots=parallel + 3,  # other workers may run in this repository
        poll_seconds=poll_seconds,
    )
    return with_settings(spec, flags.config, flags.sandbox, keep=flags.keep_settings, into=flags.base)


def with_settings(
    spec: WorkerSpec,
    file: str | None,
    use_sandbox: bool | None,
    *,
    keep: bool,
    **landing_flags: str | bool | None,
) -> WorkerSpec:
    """Return `spec` with the repository-wide settings of the `swarm.toml` at `file`, and with the flags.

    Without a `file`, the defaults apply, but `[sandbox]` still comes from the repository's `swarm.toml`.
    `use_sandbox` overrides its `enabled`. Each of `landing_flags` that is set overrides the `[landing]`
    setting of the same name. `keep` is the value of `--keep-settings`.
    """
    checkout = Checkout(Path(spec.repository))
    path = Path(file) if file else checkout.root / config.FILE
    if path.exists():
        settings = config.read(path) if use_sandbox is False else read_settings(checkout, path, keep=keep)
        spec = with_shared_settings(spec, settings) if file else replace(spec, sandbox=settings.sandbox)
        if file and spec.agents is None:
            spec = replace(spec, reviewers=reviewers_in(settings))
    if use_sandbox is not None:
        spec = replace(spec, sandbox=replace(spec.sandbox, enabled=use_sandbox))
    overrides = {name: value for name, value in landing_flags.items() if value not in (None, False)}
    return replace(spec, landing=Landing(**asdict(spec.landing) | overrides))


def budgets_of(flags: AgentFlags, queues: Sequence[str]) -> dict[str, Budget]:
    """Return the budget that the flags give each queue."""
    limits: dict[str, dict[str, object]] = {
        queue: {"day_usd": flags.day_usd, "day_tokens": flags.day_tokens} for queue in queues
    }
    for setting in flags.budget:
        key, _, number = setting.partition("=")
        named_queue, _, name = key.rpartition(".")
        if named_queue and named_queue not in queues:
            raise InvalidRequest(f"--budget {setting}: this worker has no queue {named_queue}")
        for queue in [named_queue] if named_queue else queues:
            limits[queue][name] = number
    try:
        return msgspec.convert(limits, dict[str, Budget], strict=False)
    except msgspec.ValidationError:
        names = ", ".join(Budget.__struct_fields__)
        raise InvalidRequest(
            f"--budget takes NAME=NUMBER, such as usd=200. NUMBER must be above 0, and NAME one of {names}"
        ) from None
