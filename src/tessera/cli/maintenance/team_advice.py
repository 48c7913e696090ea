"""The checks that `tessera doctor` runs on a repository's `swarm.toml`, sandbox and blocked tasks.

`swarm.toml` holds the settings of the repository's coding agents. Each finding is an `Advice` with a level:
`fine`, `note`, or `act` if the user must fix something.
"""

from __future__ import annotations

import os
import shlex
from contextlib import suppress
from pathlib import Path
from typing import Final, Literal

from msgspec.structs import replace

import tessera
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.locations.store_paths import DEFAULT_STORE
from tessera.landing.dependencies import blocked
from tessera.landing.lifecycle.team_tasks import queue_for
from tessera.maintenance.models import Advice, Diagnosis
from tessera.repository import blockers, config
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.command import GitError
from tessera.repository.sandbox.sandbox import TURN_OFF, Sandbox, SandboxUnavailable, missing_path_warnings

_BLOCKAGES_MAX: Final = 5


def added_to(diagnosis: Diagnosis, url: str, directory: Path) -> Diagnosis:
    """Return `diagnosis` extended with checks of the coding-agent setup in `directory`.

    The checks cover `swarm.toml`, the sandbox and blocked tasks.
    """
    advice = list(diagnosis.advice)
    try:
        checkout = Checkout(directory)
    except (InvalidRequest, GitError, OSError) as error:
        return replace(diagnosis, advice=[*advice, _advice("note", f"not checked: {error}")])
    default_store = checkout.root / DEFAULT_STORE
    if Path(diagnosis.store).absolute() == default_store and not os.path.lexists(default_store):
        unused = Advice(
            "file", "note", f"there is no store at {default_store} yet", "`tessera up` creates it"
        )
        advice = [
            unused if (finding.subject, finding.level) == ("file", "act") else finding for finding in advice
        ]
    file = checkout.root / config.FILE
    try:
        team_config = config.read(file)
    except (InvalidRequest, OSError) as error:
        advice.append(Advice("swarm", "act" if file.exists() else "note", str(error), f"fix {config.FILE}"))
    else:
        advice += _of_sandbox(checkout, team_config.sandbox)
        if diagnosis.times is not None:  # the store is sound, and opening it will not upgrade it
            advice += _of_blocked_tasks(url, team_config.queues)
    return replace(diagnosis, ok=all(finding.level != "act" for finding in advice), advice=advice)


def _of_blocked_tasks(url: str, queues: list[str]) -> list[Advice]:
    """Return a `tessera doctor` finding for each distinct problem that blocks tasks in `queues`."""
    problems: dict[str, Advice] = {}
    with suppress(TesseraError), tessera.open(url) as store:
        with_merge_queues = {*queues, *map(queue_for, queues)}
        existing = sorted(with_merge_queues & {known.name for known in store.queues()})
        for blockage in blocked.read(store, existing)[:_BLOCKAGES_MAX]:
            says = f"blocked: {blocked.summarize(store, blockage)}"
            problems[says] = Advice("swarm", "act", says, f"run `tessera {shlex.join(blockage.fix)}`")
        for queue in existing:
            for question in blockers.open_questions(store, queue):
                says = f"a task is blocked: {blockers.description(question)[1]}"
                problems[says] = Advice("swarm", "act", says, "fix that; `tessera up` then continues")
    return [problems[says] for says in sorted(problems)]


def _of_sandbox(checkout: Checkout, settings: config.Sandbox) -> list[Advice]:
    """Return `tessera doctor` findings that describe how agents in `checkout` would be sandboxed."""
    try:
        sandbox = Sandbox.open(settings, lambda _: None)
    except SandboxUnavailable as error:
        return [_advice("act", f"not available: {'; '.join(error.problems)}", TURN_OFF)]
    except (InvalidRequest, GitError, OSError) as error:
        return [_advice("note", f"not checked: {error}")]
    if sandbox is None:
        return [_advice("fine", "turned off, so agents run with all of your permissions")]
    return [
        *(_advice("fine", line) for line in (f"enforced by {sandbox.backend.name}", *sandbox.describe())),
        *(_advice("note", warning) for warning in missing_path_warnings(settings, checkout.root)),
    ]


def _advice(level: Literal["fine", "note", "act"], says: str, do: str | None = None) -> Advice:
    return Advice(level=level, subject="sandbox", says=says, do=do)
