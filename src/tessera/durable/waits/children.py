"""Name a task's children, and read their results."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cached_property, partial
from typing import Any, Final

from tessera.core.limits import PAGE_MAX
from tessera.core.states import ENDED_STATES
from tessera.durable.history.entries import CallEvent, Forked, Raised, digest
from tessera.durable.history.legacy import Keys
from tessera.durable.running.execution import Execution
from tessera.durable.validation import values
from tessera.durable.waits.kinds import Children, child_outcome

_GROUPS_PER_READ_MAX: Final = 1_000


class Family:
    """The children of one task, during one run of its function."""

    def __init__(self, execution: Execution) -> None:
        self._execution = execution
        self._store = execution.held.link.store
        self._task_id = execution.held.lease.task_id
        self._keys = Keys()
        self._legacy_outcomes: dict[str, Any] = {}

    def name(self, wait: Children) -> None:
        """Give new children ids that derive from their inputs, so that a changed map can reuse some."""
        for spec in wait.specs:
            fresh = (each for each in self._ids(wait.name, spec) if each not in self._taken)
            wait.ids.append(spec.get("task_id") or next(fresh))

    def name_as_legacy(self, wait: Children) -> list[str]:
        """Give children the ids that they had in the first journal format. Return the wait's identity."""
        derived = [next(self._ids(wait.name, spec)) for spec in wait.specs]
        wait.ids = [spec.get("task_id", each) for spec, each in zip(wait.specs, derived, strict=True)]
        wait.legacy_outcomes = self._legacy_outcomes
        return [wait.name, digest(*(values.fingerprint(spec["brief"])[0] for spec in wait.specs))]

    async def outcomes(self, groups: Sequence[str]) -> dict[str, Any]:
        """Return the outcomes of the finished children in some groups, by their original ids."""
        journal = self._execution.journal
        outcomes = {}
        for start in range(0, len(groups), _GROUPS_PER_READ_MAX):
            some = list(groups[start : start + _GROUPS_PER_READ_MAX])
            read = partial(self._store.group_results, self._task_id, some, limit=PAGE_MAX)
            for child in await journal.pages("children", read):
                if child.state in ENDED_STATES:
                    outcome = outcomes[child.original_id] = child_outcome(child)
                    exact = child.exact
                    if exact is not None:
                        large = exact.blobs and await journal.download(exact.blobs, child.task_id)
                        outcome["exact"] = large or exact.output
        return outcomes

    async def load_legacy(self) -> None:
        """Read the children's outcomes, which the first journal format did not record."""
        journal = self._execution.journal
        saw_requeue = any(":retried:" in key for key in journal.stored)
        read = partial(self._store.child_results, self._task_id, limit=PAGE_MAX)
        for child in await journal.pages("children", read):
            if child.state in ENDED_STATES and (saw_requeue or child.task_id == child.original_id):
                self._legacy_outcomes[child.original_id] = child_outcome(child)

    async def withdraw_requeued(self) -> None:
        """Wait again for failed children that were requeued, if only questions and sleeps have followed."""
        history = self._execution.history
        later = 0
        for entry in reversed(history.entries):
            if isinstance(entry.event, Forked):  # earlier children belong to another task
                return
            if isinstance(entry.event, CallEvent):
                later |= entry.bit
                if entry.event.call.kind in ("step", "children"):
                    break
        else:
            return
        record = history.records[entry.event.call.key]
        if isinstance(entry.event, Raised) and record.end is entry and record.start:
            current = {each["task_id"] for each in (await self.outcomes([record.start.key])).values()}
            if any(each["task_id"] not in current for each in entry.output if "error" in each):
                history.withdraw(later)

    def _ids(self, name: str, spec: dict[str, Any]) -> Iterator[str]:
        brief = values.fingerprint(spec["brief"])[0]
        scope = self._execution.journal.scope
        ending = self._execution.history.cancellation
        if ending and not self._execution.journal.is_legacy:  # a retry may later start the same child
            scope = digest(scope, ending.output["task_id"])
        while True:
            yield f"t_{digest(scope, self._keys.next('child', name, brief))}"

    @cached_property
    def _taken(self) -> set[str]:
        execution = self._execution
        reruns = execution.policy.on_change == "rerun" or execution.history.decisions.rerun_before
        replaced = execution.replay.unclaimed if reruns else {}
        records = (each for each in execution.history.inside("") if each.identity.kind == "children")
        starts = (each.start for each in records if each.start and each not in replaced)
        current = {task_id for start in starts for task_id in start.output or ()}
        return current | execution.history.discarded_children
