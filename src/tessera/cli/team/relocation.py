"""Separate a repository that was moved or copied from what still refers to its old place."""

from __future__ import annotations

import signal
from pathlib import Path

from tessera.core.locations import repository_store
from tessera.library import Tessera
from tessera.team.started import stalls
from tessera.team.started.records import Records
from tessera.team.supervisor import consent as consents
from tessera.team.supervisor import processes


def _end_supervisor_of_old_location(records: Records) -> None:
    """Stop the supervisor that started before a move. A copy only forgets the original's."""
    running = records.running()
    if running is None or running.is_on_demand:
        processes.end(records.lock, signal.SIGTERM)  # a moved file is still locked, and a copied one is not
    records.forget_supervisor()


def _cancel_copied_tasks(records: Records, root: Path, store: Tessera) -> list[str]:
    """Cancel the original's unfinished tasks in a copy of its store. Return a warning if there were any."""
    consent = records.consent()
    original = consents.original_of(consent, root) if consent else None
    if (
        original is None
        or len({repository_store.recorded(each.repository) for each in (original, records)}) == 1
    ):
        return []
    task_ids = [task.task_id for task in stalls.unfinished(records, store)]
    place = original.repository.root
    for task_id in task_ids:
        store.cancel_tasks([task_id], f"This repository is a copy. The task continues in {place}")
    return [f"this is a copy, so its unfinished tasks are cancelled. They continue in {place}"] * bool(
        task_ids
    )
