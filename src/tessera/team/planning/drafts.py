"""Validate the plan that an agent has drafted, and copy it to the output file of `tessera plan`."""

from __future__ import annotations

from pathlib import Path

from tessera.core.errors import InvalidRequest
from tessera.core.system.atomic_write import atomic_write
from tessera.plans import doubts, preview, reading, tasks
from tessera.repository.config import TeamConfig
from tessera.team.supervisor import validation


def validate_draft(settings: TeamConfig, draft: Path, allow_warnings: bool) -> None:
    """Raise `InvalidRequest` if a drafted plan has no open task or cannot be run by this team.

    Warnings from parsing the plan also count as errors, unless `allow_warnings` is set.
    """
    plan = doubts.settled(reading.read(draft))
    if not any(item.is_open and item.box is not None for item in plan.items):
        raise InvalidRequest(f"{draft}:1: the plan has no open task. Start each task with `- [ ]`")
    planned = tasks.of(plan, settings.queues[0])
    validation.require_agents_for(planned, settings)
    if not allow_warnings and (warnings := preview.warnings(plan)):
        raise InvalidRequest("\n".join(warnings))


def publish_draft(draft: Path, output: Path, *, replace: bool) -> None:
    """Copy a drafted plan to `output`.

    Raise `InvalidRequest` if that fails, or if `output` exists and `replace` is false.
    """
    content = draft.read_bytes()
    try:
        with atomic_write(output.resolve(), mode=0o666) if replace else output.open("xb") as file:
            file.write(content)
    except OSError as error:
        raise InvalidRequest(f"cannot write {output}: {error.strerror}. The plan is in {draft}") from None


def task_tree(settings: TeamConfig, file: Path) -> str:
    """Return the tasks of a plan as `tessera up --dry-run` shows them."""
    plan = reading.read(file)
    return preview.tree(plan, tasks.of(plan, settings.queues[0]))
