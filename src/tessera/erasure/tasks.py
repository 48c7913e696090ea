"""The `erase_tasks` operation, which permanently erases finished tasks and every copy of their data.

A task's data is copied to its retries, children, clean-up task and reruns. A copy is found through its
source, so it is erased first, which lets an erasure resume after a crash. Retries are found through each
other, so they are erased together.

An erasure first previews all of its tasks, and then deletes one page per transaction. Last, it removes the
rows that hold a task's text but are not linked to the task.

A *lineage* is a task together with its retries, and a task's `serial` is its row id. A task is *removed* if
retention has already deleted it. Some of its text can remain even then, such as an event, or a dead end (the
record of its failure) that an earlier release has left.

Why: docs/decisions/retention.md#erasing-a-task
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from heapq import nsmallest
from itertools import chain, islice
from types import SimpleNamespace
from typing import Any, Final

from msgspec import DecodeError, Struct, json
from msgspec.structs import replace

from tessera.access.grants import Caller, require_admin
from tessera.access.guard import Guarded
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState, NotFound
from tessera.core.limits import INTEGER_MAX, PAGE_MAX, REMOVED_STEPS_PAGE, REMOVED_TASKS_PAGE
from tessera.core.runtime import Runtime
from tessera.core.states import DONE, ENDED, STATES
from tessera.core.text import label_text
from tessera.data.records import dead_ends
from tessera.erasure import purging
from tessera.erasure.models import ErasedTasks, EraseTasks
from tessera.erasure.rows import Dependent
from tessera.monitoring.alerts.details import REMOVED_TEXT, remove_quotes
from tessera.monitoring.statistics import rollup
from tessera.monitoring.triage import ui_changes
from tessera.queue.inbox.rows import InboxRow
from tessera.queue.lifecycle import endings
from tessera.queue.limits import resources
from tessera.queue.limits.rows import LimitStateRow
from tessera.queue.limits.rules import MINUTE_US, recent_starts
from tessera.queue.rows import TaskRow
from tessera.queue.state import label_index, removed_tasks, routes, tasks
from tessera.queue.state.lineages import Lineages
from tessera.retention import task_deletion
from tessera.retention.removal import crashed_originals
from tessera.retention.rows import EndedTask
from tessera.retention.task_deletion import TaskDeletion, serials_of
from tessera.storage.operations import Operation, ReadStep, VerbStep
from tessera.storage.port import Transaction

_PAGES_PER_REQUEST: Final = 10
_SAMPLE: Final = 5  # tasks that a preview or an error names
_RELATED_MAX: Final = 100
# Filter parameters that match every task.
_NO_FILTER: Final = dict(queues=None, kind=None, effect=None, states=json_text(list(range(len(STATES)))))
Lineage = frozenset[str]  # the ids of a task and its retries


def erase_tasks(request: EraseTasks, log: object = None) -> Operation[ErasedTasks]:
    """Permanently erase finished tasks, with their children, retries, reruns and clean-up tasks.

    Their ids, receipts and costs remain. Nothing is erased if unfinished work needs one of them.
    While `more` is true, repeat the request with `next` as `after`. After a failure, start again.
    """
    response = ErasedTasks()
    if request.dry_run or request.after is None:
        response = yield ReadStep(Guarded(_preview), request)
    if request.dry_run:
        return response
    for _ in range(_PAGES_PER_REQUEST):
        erased, after = yield VerbStep(Guarded(erase_task_page, low_priority=True), request)
        response = replace(response, erased=response.erased + erased, more=after is not None)
        if after is None:
            break
        request = replace(request, after=after)
    response = yield from purging.finish(request, response)
    return replace(response, next=request.after or 0) if response.more else response


def erase_task_page(
    tx: Transaction, runtime: Runtime, caller: Caller, request: EraseTasks
) -> tuple[int, int | None]:
    """Erase one page of tasks. Return their number, and the next cursor unless nothing is left."""
    _validate(caller, request)
    cursor = request.after or 0
    batches = _selected_batches(tx, request, REMOVED_TASKS_PAGE, removed_limit=REMOVED_TASKS_PAGE)
    batch, after_batch = next(batches)
    walk = _Walk(tx, REMOVED_TASKS_PAGE)
    page = _next_page(tx, walk, batch)
    if not page and after_batch is None:
        has_more = _erase_unlinked(tx, runtime, request)
        return 0, cursor if has_more else None
    if task_deletion.is_uncounted(tx, walk.existing(page)):
        rollup.count_page(tx, runtime)
        return 0, cursor
    if page:
        _delete_tasks(tx, runtime, caller, walk, page)
    if after_batch is not None and set(batch).issubset(page):
        cursor = after_batch
    return len(page), cursor


def _delete_tasks(
    tx: Transaction, runtime: Runtime, caller: Caller, walk: _Walk, page: Sequence[str]
) -> None:
    rows = walk.existing(page)
    serials = {row.serial for row in rows}
    locked = tasks.numbered(tx, serials)  # no requeue or new dependent can come before the commit
    for task in locked.values():
        if task.uses and tx.one("held_locks_of", task_id=task.task_id):
            raise InvalidState(
                f"the cancelled task {task.task_id} may still be running, and holds its locks: erase again "
                "when its worker has stopped, or its lease has expired"
            )
    deletion = TaskDeletion(tx, rows, walk.lineages) if rows else None
    resources = _ResourceRows(tx, locked.values())
    tombstones = dead_ends.find(tx, page)
    # Only its clean-up task shows whether a crashed task can be retried.
    unretriable = set(crashed_originals(tx, rows).values()) - serials
    runtime.crash_point("erase_tasks.read")

    if deletion is not None:
        deletion.write(tx)
    resources.remove_idle(tx)
    dead_ends.remove(tx, tombstones)
    for serial in sorted(unretriable):
        tx.write("note_missing_input", serial=serial)
    for statement in ("remove_owners", "clear_event_text"):
        tx.save_any(statement, [SimpleNamespace(task_ids=json_text(page))])
    receipts = deletion.receipts.event_data if deletion else {}
    queues = Counter(walk.rows[task_id].queue if task_id in walk.rows else None for task_id in page)
    for queue, number in queues.items():
        caller.record(tx, "removed", queue, what="tasks", number=number, erased=True, **receipts)
    runtime.crash_point("erase_tasks.written")


def _validate(caller: Caller, request: EraseTasks) -> None:
    """Raise an error unless the request selects tasks, and the caller may erase any task."""
    require_admin(caller)
    if caller.queues is not None or caller.kinds is not None:
        raise Forbidden("a task's copies can be in any queue: use an admin key for all queues and kinds")
    if bool(request.task_ids) == bool(request.labels):
        raise InvalidRequest("task_ids: specify either task_ids or labels")


def _preview(tx: Transaction, runtime: Runtime, caller: Caller, request: EraseTasks) -> ErasedTasks:
    """Describe the whole erasure. Raise an error if any of its tasks cannot be erased."""
    _validate(caller, request)
    _require_known(tx, request)
    walk = _Walk(tx, INTEGER_MAX)
    total = 0
    for task_ids, _ in _selected_batches(tx, request, PAGE_MAX, removed_limit=INTEGER_MAX):
        total += sum(map(len, walk.starting_at(task_ids)))
    _require_no_obstacles(walk.obstacles)
    related = walk.dependents - walk.found
    return ErasedTasks(
        total=total,
        sample=nsmallest(_SAMPLE, walk.found),
        related=nsmallest(_RELATED_MAX, related),
        related_total=len(related),
        schedules=_labelled_schedules(tx, request),
    )


def _selected_batches(
    tx: Transaction, request: EraseTasks, limit: int, *, removed_limit: int
) -> Iterator[tuple[Sequence[str], int | None]]:
    """Yield batches of the ids that the request names, each with the cursor after it. The last has none."""
    if request.task_ids:
        yield request.task_ids, None
        return
    labels = label_text.of_filter(request.labels)
    after = request.after
    while rows := label_index.candidates(tx, labels, _NO_FILTER, after, limit, oldest_first=True):
        after = rows[-1].serial
        yield [row.task_id for row in rows if label_text.has_all(row.labels, labels)], after
    wanted = [task_deletion.LABEL + label for label in labels]
    removed = tx.all(
        "removed_with_owners",
        first=wanted[0],
        owners=json_text(wanted),
        count=len(wanted),
        limit=removed_limit,
    )
    yield [row.value for row in removed], None


def _next_page(tx: Transaction, walk: _Walk, task_ids: Sequence[str]) -> list[str]:
    """Return the ids that one transaction erases, of `task_ids` and their copies."""
    lineages: list[Lineage] = []
    for lineage in walk.starting_at(task_ids):
        lineages.append(lineage)
        if len(walk.found) >= REMOVED_TASKS_PAGE:
            break
    _require_no_obstacles(walk.obstacles)  # work can have started since the preview
    rows = walk.existing(sorted(chain.from_iterable(lineages)))
    sizes = (
        {row.serial: row.steps for row in tx.all("erased_sizes", serials=serials_of(rows))} if rows else {}
    )
    page: list[str] = []
    steps_left = REMOVED_STEPS_PAGE
    for lineage in lineages:
        steps_left -= sum(sizes.get(row.serial, 0) for row in walk.existing(lineage))
        if page and steps_left < 0:
            break
        page += sorted(lineage)
    return page


def _require_known(tx: Transaction, request: EraseTasks) -> None:
    """Reject an id that was never used, so that a typo cannot leave data in place."""
    unknown = set(request.task_ids or ())
    unknown -= tasks.named(tx, unknown).keys()
    unknown -= removed_tasks.of_tasks(tx, unknown).keys()
    unknown -= {row.task_id for row in _undeliverable(tx, request)}
    if unknown:
        position = list(request.task_ids or ()).index(min(unknown))
        raise NotFound(f"task_ids[{position}]: the task does not exist, so nothing was erased")


def _require_no_obstacles(obstacles: Mapping[str, str]) -> None:
    if not obstacles:
        return
    reasons = [f"{task_id} {reason}" for task_id, reason in islice(obstacles.items(), _SAMPLE)]
    if len(obstacles) > _SAMPLE:
        reasons.append(f"and {len(obstacles) - _SAMPLE:,} more")
    raise InvalidState(
        f"cannot erase the tasks: {'; '.join(reasons)}. "
        "Let unfinished work end, or stop it with `tessera tasks cancel`, and erase again"
    )


class _Walk:
    """A traversal of tasks and their copies. It includes removed tasks of which something remains.

    Attributes:
        rows: The tasks read so far that still exist, by id.
        found: The ids yielded so far.
        dependents: The ids of the parents and dependents of the tasks read so far.
        obstacles: Why some of those tasks cannot be erased, by id.
    """

    def __init__(self, tx: Transaction, limit: int) -> None:
        """Start a traversal. The caller must stop once it has `limit` tasks, or copies may be missed."""
        self._tx = tx
        self._limit = limit
        self.lineages = Lineages(tx)
        self.rows: dict[str, EndedTask] = {}
        self.found: set[str] = set()
        self.dependents: set[str] = set()
        self.obstacles: dict[str, str] = {}

    def starting_at(self, task_ids: Iterable[str]) -> Iterator[Lineage]:
        """Yield the lineages of the given tasks, each after those of its copies."""
        # A depth-first search. Each entry has some lineages, and the ids of their copies that are unvisited.
        stack: list[tuple[list[Lineage], list[str]]] = [([], sorted(task_ids))]
        while stack:
            sources, copies = stack[-1]
            if copies:
                batch = self._lineages_of(set(copies[-PAGE_MAX:]) - self.found)
                del copies[-PAGE_MAX:]
                stack.append((batch, self._visit(sorted(chain.from_iterable(batch)))))
                continue
            stack.pop()
            for lineage in sources:
                if self.found.isdisjoint(lineage):
                    self.found |= lineage
                    yield lineage

    def _lineages_of(self, task_ids: set[str]) -> list[Lineage]:
        """Return the lineages of the given tasks, except those of which nothing is left."""
        self._read(task_ids)
        removed = task_ids.difference(self.rows)
        present = (task_ids - removed) | task_deletion.with_remains(self._tx, removed)
        present.update(dead_ends.find(self._tx, sorted(removed)))  # retention left them up to version 0.9
        lineages = {task_id: frozenset([task_id]) for task_id in present}
        seen: set[str] = set()
        while task_ids:
            seen |= task_ids
            for retries in self._retries(task_ids):
                # Join these retries with the lineages that any of them is already in.
                merged = retries.union(*{lineages.get(task_id, retries) for task_id in retries})
                lineages |= dict.fromkeys(merged, merged)
            task_ids = lineages.keys() - seen
            self._read(task_ids)
        return sorted(set(lineages.values()), key=min)

    def _read(self, task_ids: set[str]) -> None:
        rows: list[EndedTask] = self._query("tasks_to_erase", task_ids.difference(self.rows))
        self.rows |= {row.task_id: row for row in rows}
        self.lineages.load(row.serial for row in rows)

    def _retries(self, task_ids: set[str]) -> Iterator[Lineage]:
        """Yield sets of ids that are known to share a lineage with one of the given tasks."""
        for origin in {self.lineages.origin(row.serial) for row in self.existing(task_ids)}:
            if members := self.lineages.members(origin):
                yield frozenset(member.task_id for member in members)
        for link in self._query(
            "removed_retries", task_ids, owners=_owner_names(task_deletion.RETRY, task_ids)
        ):
            yield frozenset([link.task_id, link.owner.removeprefix(task_deletion.RETRY)])

    def _visit(self, task_ids: Sequence[str]) -> list[str]:
        """Check the given tasks, and return the ids that their direct copies may have."""
        rows = self.existing(task_ids)
        if rows:
            self._check(rows)
        copies = self._query(
            "copies_of_tasks",
            task_ids,
            serials=serials_of(row for row in rows if row.children),
            owners=_owner_names(task_deletion.ANCESTOR, task_ids),
            limit=self._limit,
        )
        succeeded = {row.task_id for row in rows if row.state == DONE}
        cleanups = [endings.cleanup_id(task_id) for task_id in task_ids if task_id not in succeeded]
        return cleanups + [row.value for row in copies]

    def _check(self, rows: Sequence[EndedTask]) -> None:
        """Record why any of the given tasks cannot be erased."""
        by_serial = {row.serial: row.task_id for row in rows}
        dependents: list[Dependent] = self._tx.all("dependents_of_erased", serials=serials_of(rows))
        for dependent in dependents:
            self.dependents.add(dependent.task_id)
            if dependent.state not in ENDED:
                self.obstacles[by_serial[dependent.serial]] = (
                    f"is needed by the unfinished task {dependent.task_id}"
                )
        queues = {queue.queue: queue for queue in self._tx.all("all_queues")}
        for row in rows:
            if queues[row.queue].workspace_id is not None:
                self.obstacles[row.task_id] = "belongs to a workspace, whose ordered log always needs it"
            elif queues[row.queue].paused > 1:  # paused by an import
                self.obstacles[row.task_id] = "is in a queue whose import has not finished"
            elif row.state not in ENDED:
                self.obstacles[row.task_id] = "has not finished"

    def existing(self, task_ids: Iterable[str]) -> list[EndedTask]:
        """Return the rows of those of the given tasks that retention has not removed."""
        return [self.rows[task_id] for task_id in task_ids if task_id in self.rows]

    def _query(self, statement: str, task_ids: Collection[str], **params: object) -> list[Any]:
        return self._tx.all(statement, task_ids=json_text(sorted(task_ids)), **params) if task_ids else []


def _owner_names(prefix: str, task_ids: Iterable[str]) -> str:
    return json_text(sorted(prefix + task_id for task_id in task_ids))


class _Labelled(Struct):
    labels: dict[str, str] | None = None


class _ResourceRows:
    """The groups and usage counters that name some tasks' resources, such as `customer:ada`.

    Idle ones can be deleted, because the next task that needs them creates them again.
    """

    def __init__(self, tx: Transaction, tasks: Collection[TaskRow]) -> None:
        # One task for each distinct group. A task's `uses` lists its resources.
        users = [*tasks, *(replace(row, uses=routes.own_uses(row)) for row in tasks if row.own_uses)]
        self._groups = list({(row.lane, row.priority, row.uses): row for row in users if row.uses}.values())
        names: defaultdict[int, set[str]] = defaultdict(set)
        for row in self._groups:
            names[row.queue].update(name for _, name in resources.marked(str(row.uses)))
        self._usages: list[LimitStateRow] = []
        for queue in sorted(names):
            rows = tx.all("resource_states", queue=queue, resources=json_text(sorted(names[queue])))
            self._usages += [row for row in rows if _is_idle(row, tx.now)]

    def remove_idle(self, tx: Transaction) -> None:
        """Delete the rows that no other task is using."""
        if self._groups:
            tx.save_any("remove_idle_group", self._groups)
        if self._usages:
            tx.save_any("remove_idle_usage", self._usages)


def _is_idle(row: LimitStateRow, now: int) -> bool:
    is_paused = (row.paused_until or 0) > now
    is_locked = row.alone and not row.resource.startswith(resources.RECIPIENT_PREFIX)
    return not (row.leased or is_locked or row.inside or is_paused or recent_starts(row.started, now))


def _undeliverable(tx: Transaction, request: EraseTasks) -> list[InboxRow]:
    """Return the selected tasks that stay in the inbox because they could not enter a queue."""
    rows: list[InboxRow] = tx.all("undeliverable_tasks")
    return [
        row for row in rows if row.task_id in (request.task_ids or ()) or _has_labels(row.payload, request)
    ]


def _labelled_schedules(tx: Transaction, request: EraseTasks) -> list[str]:
    """Return the names of the schedules whose tasks have the requested labels."""
    names: list[str] = []
    after = ""
    while request.labels and (rows := tx.all("schedules_page", after=after, queues=None, limit=PAGE_MAX)):
        names += [row.name for row in rows if _has_labels(row.task, request)]
        after = rows[-1].name
    return names


def _has_labels(task_json: str, request: EraseTasks) -> bool:
    if request.labels:
        with suppress(DecodeError):
            labels = json.decode(task_json, type=_Labelled).labels or {}
            return request.labels.items() <= labels.items()
    return False


def _erase_unlinked(tx: Transaction, runtime: Runtime, request: EraseTasks) -> bool:
    """Erase a page of the rows that no index links to a task. Return True if there may be more.

    These include alerts that quote a removed task, which an upgraded store can have.
    """
    undeliverable = _undeliverable(tx, request)[:REMOVED_TASKS_PAGE]
    quoting_alerts = tx.all("alerts_of_removed_tasks", removed=REMOVED_TEXT, limit=REMOVED_TASKS_PAGE)
    runtime.crash_point("erase_tasks.read")

    if undeliverable:
        tx.save_all("remove_inbox_row", undeliverable)
    remove_quotes(tx, quoting_alerts)
    ui_changes.delete_all(tx)
    for statement in ("remove_permits_of_removed", "remove_places_of_removed", "remove_sent_of_removed"):
        tx.save_any(statement, [SimpleNamespace(since=tx.now - MINUTE_US)])
    runtime.crash_point("erase_tasks.written")
    return bool(undeliverable or quoting_alerts)
