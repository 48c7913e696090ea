"""Find the cause of each failed task, and group follow-on failures under their root cause."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from msgspec import Struct

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.names import ERROR_CAUSE
from tessera.core.runtime import Runtime
from tessera.monitoring.triage.models import FailureGroup
from tessera.monitoring.triage.rows import FailedInput
from tessera.queue.lifecycle import handover
from tessera.queue.state import tasks
from tessera.storage.port import Transaction

_REPORTED: Final = re.compile(rb'"%b":"([0-9a-f]{12})"' % ERROR_CAUSE.encode())
GROUPS_MAX: Final = 200  # smaller groups are not examined, and count as root causes


def causes_of(tx: Transaction, errors: Mapping[int, str | None]) -> dict[int, str]:
    """Return the cause id of each task in `errors`, which has their last errors by serial."""
    if not errors:
        return {}
    from tessera.core.error_causes import cause_of  # imported lazily: its patterns compile slowly

    rows = tx.all("failure_outputs", serials=json_text(sorted(errors)))
    reported = {row.serial: found[1].decode() for row in rows if (found := _REPORTED.search(row.text))}
    return {serial: reported.get(serial) or cause_of(error) for serial, error in errors.items()}


class Failure(Struct, frozen=True):
    """A group of dead tasks with the same error.

    `title` is the title of the group's latest task. `in_workflow` is true if that task is linked to other
    tasks, for example as a child or dependency.
    """

    group: FailureGroup
    title: str = ""
    in_workflow: bool = False


class RootCause(Struct, frozen=True):
    """An original failure, with the follow-on failures that it caused in parent and dependent tasks."""

    root: Failure
    consequences: list[Failure]

    @property
    def count(self) -> int:
        """The number of dead tasks with this error, plus the parents and dependents that died in turn."""
        return self.root.group.count + sum(failure.group.count for failure in self.consequences)


def root_causes(
    tx: Transaction, runtime: Runtime, caller: Caller, groups: list[FailureGroup]
) -> list[RootCause]:
    """Nest each group of failures under the failure that triggered it, and return the top level.

    For example, if a task died because its child task died, it is listed under the child's error. The largest
    root cause comes first.

    Access is not checked, so `groups` must come from the same caller's call to the `failures` operation.
    """
    by_task = {group.last_task_id: group for group in groups[:GROUPS_MAX]}
    rows: list[FailedInput] = tx.all("failed_inputs", task_ids=json_text(list(by_task))) if groups else []
    may_read_titles = rows and caller.workspace_id is None
    titles = handover.titles_of(tx, [row.serial for row in rows]) if may_read_titles else {}
    failures = {group.cause: Failure(group) for group in groups}
    inputs = tasks.numbered(tx, {row.failed_input for row in rows if row.failed_input})
    causes = causes_of(tx, {serial: row.last_error for serial, row in inputs.items()})
    follows: dict[str, str] = {}
    for row in rows:
        group = by_task[row.task_id]
        failures[group.cause] = Failure(group, titles.get(row.serial) or row.kind, row.links > 0)
        # Only the latest task is examined. It stands for the others if their common error blames a task.
        is_typical = group.count == 1 or "TaskFailed: task " in group.error
        if row.failed_input and is_typical and (cause := causes[row.failed_input]) in failures:
            follows[group.cause] = cause

    chains = {cause: _chain(cause, follows) for cause in failures}
    found = {cause: RootCause(failures[cause], []) for cause, chain in chains.items() if len(chain) == 1}
    for cause, chain in sorted(chains.items(), key=lambda item: len(item[1])):
        if cause not in found:
            found[chain[-1]].consequences.append(failures[cause])
    return sorted(found.values(), key=lambda cause: -cause.count)


def _chain(cause: str, follows: dict[str, str]) -> list[str]:
    """Trace an error back to its root cause, and return the error ids along the way, `cause` first.

    `follows` maps each error id to the id of the error that triggered it. An error that is part of a cycle
    counts as a root.
    """
    chain = [cause]
    while (earlier := follows.get(chain[-1])) is not None:
        if earlier in chain:
            return chain[: chain.index(earlier) + 1]
        chain.append(earlier)
    return chain
