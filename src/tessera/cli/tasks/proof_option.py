"""The `--proof` option of `enqueue`: a command that must fail without a task's change, and pass with it."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from msgspec.structs import replace

from tessera.changes import attachments, proofs
from tessera.changes.assignments import assignment_in, with_assignment
from tessera.changes.attachments import File
from tessera.changes.lookups import coding_queues
from tessera.changes.named_files import named_paths
from tessera.core.errors import InvalidRequest
from tessera.core.locations.repository_store import repository_of
from tessera.core.names import TEAM_QUEUE
from tessera.core.states import ENDED_STATES
from tessera.core.text.safe_text import visible
from tessera.landing import attachable
from tessera.repository import config

if TYPE_CHECKING:
    from tessera.library import Tessera


def prepared(store: Tessera, queue: str, brief: Any, command: str) -> tuple[dict[str, Any], list[File]]:
    """Return a task's input with the proof, and the untracked files that its command needs.

    Raise `InvalidRequest` if the proof is not valid, or this repository's team could not run it.
    """
    if not isinstance(brief, dict):
        raise InvalidRequest("proof: the task's input must be words or a JSON object")
    brief = proofs.added_to(brief, command)
    repository = repository_of(Path.cwd())
    settings = _settings_in(repository.root) if repository else None
    is_own_queue = settings is not None and queue in settings.queues
    if settings and not settings.sandbox.enabled and (is_own_queue or queue == TEAM_QUEUE):
        raise InvalidRequest(f"{proofs.NO_SANDBOX}. {proofs.SANDBOX_ADVICE}")
    if not (is_own_queue or queue == TEAM_QUEUE or coding_queues(store, queue)):
        click.echo(f"warning: only a team's agents run a proof, and none has worked on {queue} yet", err=True)
    files = _untracked_files(repository.root, command) if repository else []
    assignment = replace(assignment_in(brief, ""), attachments=tuple(file.attachment for file in files))
    return with_assignment(brief, assignment), files


def send(store: Tessera, task_id: str, files: list[File]) -> None:
    """Upload the files of a task that was just added. One with the same id may have ended long ago."""
    if files and store.task(task_id).state not in ENDED_STATES:
        attachments.send(store, task_id, files)


def _settings_in(root: Path) -> config.TeamConfig | None:
    with suppress(InvalidRequest, OSError):  # the team reports that when it starts
        return config.read(root / config.FILE)
    return None


def _untracked_files(root: Path, command: str) -> list[File]:
    names = attachable.untracked_among(root, named_paths(command))
    if names:
        click.echo(f"Attached for the proof: {visible(', '.join(names))}", err=True)
    return attachable.collect(root, [], names).files
