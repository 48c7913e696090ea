"""Keep a requeued task and its clean-up task from both continuing the same recorded steps.

Why: docs/decisions/waits.md#clean-up-is-a-separate-task
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Sequence
from typing import Final

from msgspec import json

from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidState
from tessera.core.names import CLEANUP_PREFIX
from tessera.core.states import ENDED, FAILED
from tessera.queue.lineage.discards import Plan
from tessera.queue.lineage.links import Links
from tessera.queue.lineage.retry_plan import Item
from tessera.queue.lineage.rows import RecordedCall
from tessera.queue.rows import TaskRow
from tessera.queue.state import removed_tasks, tasks
from tessera.queue.waits.cleanup import id_for
from tessera.storage.port import Transaction

SUPERSEDED: Final = "the cancelled task was requeued, so it needs no clean-up"


class Cleanups:
    """The clean-up tasks of the tasks that one transaction may requeue."""

    def __init__(self, tx: Transaction, links: Links) -> None:
        self._tx = tx
        self._links = links
        self._current: dict[int, TaskRow] = {}  # by the serial of the cancelled or crashed task
        self._begun: set[int] = set()  # the tasks whose clean-up may have had an effect
        self._calls: defaultdict[int, dict[Item, None]] = defaultdict(dict)  # those effects
        self._are_cleanups: set[int] = set()
        self.superseded: dict[int, TaskRow] = {}  # the clean-up tasks that must no longer run, by serial

    def load(self, sources: Sequence[TaskRow]) -> None:
        """Read the clean-up tasks of finished tasks."""
        tx = self._tx
        lineages = self._links.lineages
        first = {
            row.serial: next((each.task_id for each in lineages.members(row.serial)), row.task_id)
            for row in sources
        }
        prefixed = [serial for serial, task_id in first.items() if task_id.startswith(CLEANUP_PREFIX)]
        self._are_cleanups |= self._with_step("cancelled", prefixed)
        ended = {row.serial: self._links.with_history(row) for row in sources}
        failed = {id_for(row.task_id): serial for serial, row in ended.items() if row.state in FAILED}
        if not failed:
            return
        named = tasks.named(tx, failed)
        self._begun.update(failed[each] for each in removed_tasks.named(tx, failed.keys() - named.keys()))
        self._links.load(row.serial for row in named.values())
        current = {failed[task_id]: self._links.current(row.serial) for task_id, row in named.items()}
        serials = [row.serial for row in current.values()]
        cleaning = self._with_step("cleaning", serials)
        self._begun.update(serial for serial, row in current.items() if row.serial in cleaning)
        self._current |= current
        if cleaning:
            owners = {row.serial: serial for serial, row in current.items()}
            for call in tx.all("cleanup_calls", serials=json_text(sorted(cleaning)), started='%"started"%'):
                self._calls[owners[call.serial]][_discarded(call)] = None

    def check(
        self, source: TaskRow, selected: Container[int], *, from_scratch: bool, from_failure: bool
    ) -> None:
        """Raise `InvalidState` if `source` cannot be requeued along with the lineages in `selected`."""
        if source.cancel_reason == SUPERSEDED or source.serial in self.superseded:
            raise InvalidState(f"this clean-up task cannot run again: {SUPERSEDED}")
        if from_scratch and source.serial in self._are_cleanups:
            raise InvalidState("a clean-up task needs its recorded steps: requeue it without `from_scratch`")
        cleanup = self._current.get(source.serial)
        is_requeued = cleanup is not None and self._links.lineages.origin(cleanup.serial) in selected
        if from_scratch or not (is_requeued or self.has_begun(source)):
            return
        if not from_failure:
            raise InvalidState(
                "the task's clean-up may have undone its steps, so it cannot continue: requeue it with "
                "`from_scratch` (`--from-scratch`), or with `from_failure` (`--from-failure`) if the steps "
                "are still valid"
            )
        if cleanup is not None and (is_requeued or cleanup.state not in ENDED):
            raise InvalidState(f"the task's clean-up has not ended: wait for {cleanup.task_id}, or cancel it")

    def has_begun(self, source: TaskRow) -> bool:
        """Return True if the task's clean-up may have had an effect."""
        return source.serial in self._begun

    def plan(self, source: TaskRow) -> Plan:
        """Return the plan that discards the calls of a task's clean-up, unless retention has removed them."""
        return Plan([*self._calls[source.serial]])

    def supersede(self, source: TaskRow) -> None:
        """Record that `source` continues, so that its clean-up task must not run."""
        cleanup = self._current.get(source.serial)
        if cleanup is not None:
            self.superseded[cleanup.serial] = cleanup

    def _with_step(self, key: str, serials: list[int]) -> set[int]:
        rows = self._tx.all("with_step", serials=json_text(serials), key=key) if serials else []
        return {row.value for row in rows}


def _discarded(call: RecordedCall) -> Item:
    match json.decode(call.detail):
        case {"call": {"key": str(key)}}:
            return Item(call.name, discarded=key)
    return Item(call.name, discarded="unknown")  # a large detail is stored with the output
