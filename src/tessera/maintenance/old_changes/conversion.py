"""Write old changes in the current format.

The tasks of a change become one *lineage*, as if each were a retry of the one before. The queue then follows
any of their ids, and keeps their notes, costs and transcripts together. Its newest task, the *heir*, gets the
change's state and rounds. An agent's unfinished task is its own heir, so it keeps its lease, checkpoint and
questions. Otherwise the heir is a new task in the user's queue, with the state that the chain had.

A task's *waiters* are its parent and its dependents, and its *serial* is its row number.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace
from typing import Any, Final

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from tessera.access.grants import OWNER
from tessera.changes import reading, records
from tessera.changes.change import DELIVERED, RETURNED, Phase
from tessera.changes.names import JOIN_KIND
from tessera.changes.rows import RoundRow
from tessera.core import needs
from tessera.core.canonical_json import canonical, json_text, receipt_hash
from tessera.core.limits import INTEGER_MAX
from tessera.core.models import raw
from tessera.core.names import EFFECT_CLASSES, LANDING_QUEUE_SUFFIX
from tessera.core.states import DONE, ENDED, INPUT, READY, STATES, WAITING
from tessera.core.task_addresses import DEFAULT_LANDER, RECIPIENT
from tessera.core.text import label_text
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.maintenance.entries import TaskEntry
from tessera.maintenance.import_plan import Plan
from tessera.maintenance.import_tasks import Tasks
from tessera.maintenance.old_changes import chains
from tessera.maintenance.old_changes.chains import Member, OldChange
from tessera.maintenance.old_changes.loading import Chains
from tessera.queue.limits import resources
from tessera.queue.lineage.rows import Link
from tessera.queue.rows import TaskRow
from tessera.queue.state import label_index, tasks, transitions
from tessera.queue.waits import suspensions
from tessera.storage.port import Transaction

TASKS_PER_PAGE: Final = 50  # each can have a megabyte of input and of output
CURSOR: Final = "converting_after"  # in the store's metadata
_CONTINUED: Final = "Continued as {} after an upgrade"
_UPGRADE: Final = "upgrade"  # the worker of a result that the conversion has assembled


@dataclass(frozen=True)
class _Heir:
    """The task that holds a converted change. `first` is the task that the user added."""

    old: OldChange
    task_id: str
    first: Member

    @property
    def last(self) -> TaskRow:
        return self.old.rounds[-1].last.row

    @property
    def is_new(self) -> bool:
        return self.task_id != self.last.task_id

    @property
    def is_unfinished(self) -> bool:
        return self.old.task_state not in ENDED

    @property
    def labels(self) -> dict[str, str]:
        """The first task's labels, of which later rounds had only some, with the newest round's recipient."""
        inherited = needs.without_mark(label_text.decode(self.first.row.labels))
        inherited.pop(RECIPIENT, None)
        own = label_text.decode(self.old.rounds[-1].agent.row.labels)
        return inherited | (needs.without_mark(own) if self.is_new else own)


def _team_queues(tx: Transaction) -> list[int]:
    """Return the numbers of the coding queues that have a merge queue, and of those merge queues."""
    coding = reading.coding_queues(tx)
    numbers = {queue.name: queue.queue for queue in tx.all("all_queues") if queue.workspace_id is None}
    pairs = ((number, numbers.get(name + LANDING_QUEUE_SUFFIX)) for name, number in numbers.items())
    return sorted(each for own, landings in pairs if own in coding and landings for each in (own, landings))


def _heirs(loaded: Chains) -> Iterator[list[_Heir]]:
    """Yield the heirs of each chain that has changes to convert: the user's, and then its follow-ups."""
    for members in loaded.each():
        task_ids = {member.row.task_id for member in members}
        heirs = []
        for old in chains.changes_in(members) if members[0].row.kind != JOIN_KIND else ():
            was_converted = task_ids & loaded.converted or any(each.landings for each in old.rounds)
            if not old.unlinked and (was_converted or not _needs_state(old)):
                continue
            task_id = old.rounds[-1].last.row.task_id
            if not old.continues_in_place:
                new_ids = (chains.derived_id("converted", name) for name in (old.change.change_id, task_id))
                task_id = next(name for name in new_ids if name not in task_ids)
            heirs.append(_Heir(old, task_id, members[0]))
        if heirs:
            yield heirs


def _needs_state(old: OldChange) -> bool:
    """Return False for a single task whose input and queue state already say everything about it."""
    change = old.change
    if change.ending in DELIVERED and not change.source:
        return "answer" in old.rounds[-1].output  # otherwise its worker was not a coding agent
    return bool(change.ending or change.returned)


class Page:
    """The conversion of the next few chains. The constructor only reads, and `write` applies the changes."""

    def __init__(self, tx: Transaction) -> None:
        cursor = tx.one("conversion_cursor")
        self._after = cursor.value if cursor else 0
        paging = {"queues": json_text(_team_queues(tx)), "after": self._after, "limit": TASKS_PER_PAGE}
        self.serials = [row.value for row in tx.all("first_tasks_after", **paging)]
        heirs_by_chain = list(_heirs(Chains(tx, self.serials)))
        self._tx = tx
        self._plan = Plan(tx, OWNER, [])
        self._heirs = [heir for heirs in heirs_by_chain for heir in heirs]
        self._members = {member.row.serial: member.row for heir in self._heirs for member in heir.old.members}
        self._heir_of = {member.row.serial: heir for heir in self._heirs for member in heir.old.members}
        self._waiters: dict[int, tuple[TaskRow, TaskRow]] = {}  # the old and the new row, by serial
        self._adopted: dict[str, int] = {}  # the depth of each heir that gets a parent
        entries = [self._entry(heir) for heir in self._heirs if heir.is_new]
        importer = Tasks(self._plan, entries)
        for entry in entries:
            importer.take(entry)
        importer.close()
        self._replace_in_waiters()
        self._replace_in_sent_lists(heirs_by_chain)
        for heir in self._heirs:
            self._convert(heir)

    def write(self) -> None:
        """Apply the conversion. Rows are saved first, because linking tasks changes their revisions."""
        tx = self._tx
        if not self._after:
            tx.write("begin_conversion")
        for before, after in self._waiters.values():
            if before.state == after.state:
                tasks.save(tx, after)
            else:
                tasks.move(
                    tx, before, after, "held_back" if before.state == READY else "dependencies_met", None
                )
        for row in filter(self._is_superseded, self._members.values()):
            reason = _CONTINUED.format(self._heir_of[row.serial].task_id)
            tasks.move(tx, row, transitions.cancelled(row, tx.now, reason), "cancelled", None)
        self._plan.write()
        if self.serials:
            tx.write("set_meta", name=CURSOR, value=self.serials[-1])
        else:
            tx.save_any("end_conversion", [SimpleNamespace()])

    def _is_superseded(self, row: TaskRow) -> bool:
        """Return True for an unfinished task that must be cancelled, which also ends its lease."""
        heir = self._heir_of.get(row.serial)
        return heir is not None and row.state not in ENDED and row.task_id != heir.task_id

    def _later(self, statement: str, **params: object) -> None:
        """Run a statement once the new tasks exist."""
        self._plan.then(partial(self._tx.save_any, statement, [SimpleNamespace(**params)]))

    def _entry(self, heir: _Heir) -> TaskEntry:
        """Describe a new heir, in the form in which a task is imported."""
        old = heir.old
        newest = old.rounds[-1]
        agent = newest.agent
        first = old.members[0]
        last = heir.last
        is_parked = heir.is_unfinished and last.wait_reason == INPUT
        schema = self._tx.one("schema_of_park", serial=last.serial, park=last.parks) if is_parked else None
        is_routed = old.change.phase is Phase.LANDING and old.task_state != DONE
        return TaskEntry(
            task_id=heir.task_id,
            queue=tasks.queue_of(self._tx, agent.row).name,
            kind=agent.row.kind,
            effect_class=EFFECT_CLASSES[agent.row.effect],
            priority=first.row.priority,
            state=STATES[READY if heir.is_unfinished and not is_parked else old.task_state],
            brief=raw(json_text({name: value for name, value in agent.brief.items() if name != RETURNED})),
            created_at=rfc3339(first.row.created_at),
            updated_at=rfc3339(last.updated_at),
            title=first.title,
            requeued_from=old.members[-1].row.task_id,
            waits_for="input" if is_parked else None,
            not_before=rfc3339_or_none(last.not_before),
            fencing_token=max(1, *(member.row.fencing_token for member in old.members)),
            attempts=last.attempts,
            failures=last.failures,
            parks=last.parks,
            park_reason=last.park_reason,
            parked_by=last.parked_by,
            resume_at=rfc3339_or_none(last.due),
            input_schema=raw(schema and schema.value),
            last_error=last.last_error,
            cancel_reason=old.cancel_reason,
            checkpoint=raw(None if old.task_state == DONE else _text(newest.checkpoint)),
            uses=resources.named(first.row.uses, resources.TOGETHER),
            alone=resources.named(agent.row.uses, resources.ALONE),
            labels=heir.labels,
            route=(old.change.assignment.merge.lander or DEFAULT_LANDER) if is_routed else UNSET,
        )

    def _convert(self, heir: _Heir) -> None:
        """Plan the writes that link a change's tasks, and give its heir everything else."""
        tx = self._tx
        plan = self._plan
        for earlier, later in heir.old.unlinked:
            plan.relatives(later.task_id).predecessor_id = earlier.task_id
        plan.then(partial(tx.save, "save_code_change", records.change_row(heir.task_id, heir.old.change)))
        for row in _round_rows(heir):
            plan.then(partial(tx.save, "save_code_round", row))
        if not (heir.is_new or heir.is_unfinished):
            return
        labels = label_text.encode(heir.labels)
        depth = self._adopted.get(heir.task_id, 0 if heir.is_new else heir.last.depth)
        self._later("adopt_task", task_id=heir.task_id, labels=labels, depth=depth)
        if not heir.is_new:
            task = self._waiters.get(heir.last.serial, [heir.last])[-1]
            plan.then(partial(label_index.save, tx, [replace(task, labels=labels)]))
            return
        self._later("inherit_inputs", rows=json_text([(heir.task_id, heir.last.serial)]))
        if heir.is_unfinished:
            self._later("adopt_questions", task_id=heir.task_id, serial=heir.last.serial)
        if heir.first.row.budget:
            self._later("join_budget", task_id=heir.task_id, budget=heir.first.row.budget)
        if heir.old.task_state == DONE:
            plan.add("import_result", **_result(heir))

    def _replace_in_waiters(self) -> None:
        """Make the unfinished waiters of a change's tasks wait for its heir instead."""
        tx = self._tx
        replaced = [serial for serial, heir in self._heir_of.items() if heir.old.unlinked or heir.is_new]
        direct = self._waiters_of(replaced, READY, WAITING)
        unfinished = [serial for serial in replaced if self._heir_of[serial].is_unfinished]
        indirect = [link for link in self._behind_joins(unfinished) if link not in direct]
        waiters = tasks.numbered(tx, {link.waiter for link in (*direct, *indirect)})
        durable = suspensions.of_tasks(tx, waiters)
        linked = {(link.waiter, self._members[link.prerequisite].task_id) for link in direct}
        for link in (*direct, *indirect):
            waiter = waiters[link.waiter]
            heir = self._heir_of[link.prerequisite]
            old = self._members[link.prerequisite]
            has_recorded_it = link.is_child and waiter.serial in durable
            if old.task_id == heir.task_id or self._is_superseded(waiter) or has_recorded_it:
                continue
            if (waiter.serial, heir.task_id) not in linked:
                linked.add((waiter.serial, heir.task_id))
                self._link(waiter, heir, link, is_parent=old.parent == waiter.serial)
                self._add_waits(waiter, link, int(heir.is_unfinished))
            if link in indirect:
                continue
            self._add_waits(waiter, link, -int(old.state not in ENDED))
            if not link.is_child:
                self._unlink(waiter, old, heir)

    def _waiters_of(self, serials: list[int], *states: int) -> list[Link]:
        mask = sum(1 << state for state in states)
        return self._tx.all("waiters_of", serials=json_text(serials), states=mask) if serials else []

    def _behind_joins(self, serials: list[int]) -> list[Link]:
        """Find the tasks that wait for these through a join, which used to be done before they had landed."""
        found = []
        reached = [(serial, serial) for serial in serials]  # a task or a join of it, and that task
        while reached:
            done = self._waiters_of([each for each, _ in reached], DONE)
            rows = tasks.numbered(self._tx, {link.waiter for link in done})
            joins = [link for link in done if rows[link.waiter].kind == JOIN_KIND]
            reached = [
                (link.waiter, task) for link in joins for each, task in reached if each == link.prerequisite
            ]
            for link in self._waiters_of([join for join, _ in reached], READY, WAITING):
                found += [
                    replace(link, prerequisite=task) for join, task in reached if join == link.prerequisite
                ]
        return found

    def _unlink(self, waiter: TaskRow, old: TaskRow, heir: _Heir) -> None:
        self._later("unlink_dependencies", links=json_text([(old.serial, waiter.serial)]))
        self._plan.relatives(old.task_id).dependents -= 1
        self._plan.relatives(waiter.task_id).dependencies -= 1
        names = {"old": json_text(old.task_id), "new": json_text(heir.task_id)}
        self._later("rename_dependency", serial=waiter.serial, **names)

    def _link(self, waiter: TaskRow, heir: _Heir, link: Link, *, is_parent: bool) -> None:
        can_move = heir.is_new or not heir.last.children  # the depth of its own children is fixed
        if not (link.is_child and is_parent and can_move):
            self._plan.link(waiter.task_id, heir.task_id, link.is_child)
            return
        self._plan.relatives(heir.task_id).parent_id = waiter.task_id
        self._plan.relatives(waiter.task_id).children += 1
        self._adopted[heir.task_id] = waiter.depth + 1

    def _add_waits(self, waiter: TaskRow, link: Link, number: int) -> None:
        """Add to a waiter's count of unfinished children or dependencies, and update its state to match."""
        if not number:
            return
        row = self._waiters.get(waiter.serial, [waiter])[-1]
        children, dependencies = (number, 0) if link.is_child else (0, number)
        if number < 0:
            row = transitions.resolved(row, self._tx.now, -children, -dependencies)
        else:
            row = transitions.held_back(row, children, dependencies)
            row = transitions.waiting_again(row, self._tx.now) if row.state == READY else row
        self._waiters[waiter.serial] = waiter, replace(row, revision=waiter.revision + 1)

    def _replace_in_sent_lists(self, heirs_by_chain: list[list[_Heir]]) -> None:
        """List the newest heir of a chain for the sender who has not read how that chain has ended."""
        tx = self._tx
        newest = {heir.task_id: heirs[-1].task_id for heirs in heirs_by_chain for heir in heirs}
        sent = tx.all("sent_among", serials=json_text(sorted(self._members)))
        senders = {newest[self._heir_of[row.serial].task_id]: row.sender for row in sent}
        self._plan.then(partial(label_index.remove_from_sent_lists, tx, [row.serial for row in sent]))
        self._plan.then(partial(label_index.add_to_sent_lists, tx, senders))


def _round_rows(heir: _Heir) -> Iterator[RoundRow]:
    """Yield the record of each round that has left a phase."""
    old = heir.old
    change = old.change
    if change.source:
        record = chains.landing_record(old.rounds[0].last.checkpoint, change.returned)
        yield RoundRow(heir.task_id, change.round, heir.task_id, landing=_text(record))
        return
    newest_output = next((each for each in reversed(old.rounds) if each.output), None)
    for index, each in enumerate(old.rounds):
        following = old.rounds[index + 1].returned if each is not old.rounds[-1] else None
        if not (following or each.output):
            continue
        agent = each.agent
        has_left_landing = each.last in each.landings and (following or old.task_state == DONE)
        checkpoint = each.last.checkpoint if has_left_landing else None
        output = {
            name: value for name, value in each.output.items() if name != "diff" or each is newest_output
        }
        yield RoundRow(
            task_id=heir.task_id,
            number=change.round - len(old.rounds) + 1 + index,
            ran_in=agent.row.task_id,
            worker=agent.worker,
            why=following.why if following else None,
            agent=_text(agent.checkpoint),
            landing=_text(chains.landing_record(checkpoint, following)),
            output=_text(output or None),
            cause=following.cause if following else None,
            submitted_at=agent.row.updated_at if each.output else None,
            ended_at=each.last.row.updated_at if following or old.change.ending else None,
        )


def _result(heir: _Heir) -> dict[str, Any]:
    """Return the columns of a delivered heir's result."""
    token = max(1, *(member.row.fencing_token for member in heir.old.members))
    output = canonical(msgspec.Raw(json_text(heir.old.output).encode()), "output", INTEGER_MAX)
    return {
        "task_id": heir.task_id,
        "idempotency_key": f"{heir.task_id}:{token}",
        "fencing_token": token,
        "worker": heir.old.rounds[-1].last.worker or _UPGRADE,
        "ok": 1,
        "output": output,
        "error": None,
        "sha256": receipt_hash(heir.task_id, token, True, output, None),
        "submitted_at": heir.last.updated_at,
        "state": DONE,
    }


def _text(document: Any) -> str | None:
    return None if document is None else json_text(document)
