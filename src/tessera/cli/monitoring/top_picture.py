"""What `tessera top` shows: what waits for a person, who works on what, and the queues."""

from __future__ import annotations

import platform
from collections.abc import Container, Iterator, Mapping, Sequence
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec import Struct, structs

from tessera.cli.common.text_layout import Group, Shown, Table, Text
from tessera.core.limits import PAGE_MAX, SECOND_US
from tessera.core.safe_text import shortened
from tessera.core.timestamps import instant_us, rfc3339
from tessera.swarm import agent_limits, supervisor
from tessera.swarm.live import listing
from tessera.swarm.repository import FOLDER
from tessera.triage.causes import telling_line

if TYPE_CHECKING:
    from tessera import models
    from tessera.library import Tessera

LINES_MAX: Final = 50  # of each part
COST_SECONDS: Final = 24 * 3_600
_TEXT: Final = 200
_UNITS: Final = ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s"))


class Line(Struct, frozen=True):
    """A line, and what a key that is pressed on it is about."""

    about: str  # tells it from others, also in the next picture
    cells: tuple[str, ...]
    queue: str = ""
    task_id: str = ""
    question_id: str = ""
    dead: bool = False
    session: str = ""  # the name of a live one


class Part(Struct, frozen=True):
    """Lines under a title."""

    title: str
    columns: tuple[str, ...]
    lines: Sequence[Line]
    none: str  # is said when there is no line


class Picture(Struct, frozen=True):
    """A store at one instant."""

    time: str
    head: str
    parts: tuple[Part, ...]
    paused: frozenset[str]

    @property
    def lines(self) -> list[Line]:
        """All lines, from top to bottom."""
        return [line for part in self.parts for line in part.lines]

    def plain(self) -> Shown:
        """The picture for a pipe: nothing is cut off, and each task has its id."""
        shown: list[Shown] = [Text(self.head)]
        for part in self.parts:
            rows = [(*line.cells, line.task_id) for line in part.lines]
            named = any(line.task_id for line in part.lines)
            columns = (*part.columns, "task" if named else "")
            shown += [Text(), Text(part.title, "bold"), Table(columns, rows) if rows else Text(part.none)]
        return Group(*shown)


def picture(store: Tessera, root: Path | None = None) -> Picture:
    """Look at a store, and at the live sessions of a repository."""
    counts, queues = store.counts(), store.queues()
    now_us = instant_us(counts.as_of)
    costs = store.costs(since=rfc3339(now_us - COST_SECONDS * SECOND_US))
    questions = store.questions(open=True, limit=LINES_MAX)
    dead = store.find_tasks(state="dead", unresolved=True, limit=LINES_MAX)
    workers = store.workers()
    stalled = {name: one for name, one in store.health().queues.items() if one.stalled}
    busy = {one.worker for one in workers if one.tasks}
    idle = [entry for entry in listing.entries(root) if entry.worker not in busy] if root else []
    waiting = [*_questions(questions, now_us), *_sessions(idle, waiting=True), *_dead(dead, now_us)]
    waiting += islice(_stalled(stalled), LINES_MAX)
    working = [*islice(_working(store, workers, now_us), LINES_MAX), *_sessions(idle, waiting=False)]
    if root is not None and supervisor.was_killed(root / FOLDER / supervisor.LOCK):
        waiting.insert(0, Line("killed", ("dead", "`tessera up` was killed: run it again", "", "", "")))
    if agent_limits.QUEUE in counts.queues:
        working += _paused_accounts(store, now_us)
    more = "" if questions.next is dead.next is None else " or more"
    time = f"{counts.as_of[11:19]} UTC"
    here = None if root is None else f"@{platform.node()}:{root}"  # how the names of its workers end
    waiting, working = ([_without(here, line) for line in lines] for lines in (waiting, working))
    return Picture(
        time=time,
        head=f"{sum(one.leased for one in counts.queues.values())} working, "
        f"{sum(one.ready for one in counts.queues.values())} ready, {len(waiting)}{more} for you, "
        f"{costs.total_usd:.2f} USD in 24 h, {time}",
        parts=(
            Part("Waits for you", ("", "what", "since", "worker", "queue"), waiting, "Nothing."),
            Part(
                "Working",
                ("worker", "what", "since", "progress", "USD", "queue"),
                working,
                "Nobody holds a task.",
            ),
            Part(
                "Queues",
                ("queue", "", "leased", "ready", "waiting", "dead", "done", "USD in 24 h"),
                list(_queues(queues, counts, costs, stalled))[:LINES_MAX],
                "No queue is defined.",
            ),
        ),
        paused=frozenset(queue.name for queue in queues if queue.paused),
    )


def _without(ending: str | None, line: Line) -> Line:
    return structs.replace(line, cells=tuple(cell.removesuffix(ending or "") for cell in line.cells))


def _questions(page: models.Questions, now_us: int) -> Iterator[Line]:
    for one in page.questions:
        cells = ("asks", _short(one.question), _age(one.asked_at, now_us), one.asked_by or "", one.queue)
        yield Line(one.question_id, cells, one.queue, one.task_id, question_id=one.question_id)


def _dead(page: models.FoundTasks, now_us: int) -> Iterator[Line]:
    for one in page.tasks:
        what = _short(f"{one.title or one.kind}: {telling_line(one.last_error)}")
        cells = ("dead", what, _age(one.updated_at, now_us), one.worker or "", one.queue)
        yield Line(one.task_id, cells, one.queue, one.task_id, dead=True)


def _stalled(queues: Mapping[str, models.QueueHealth]) -> Iterator[Line]:
    for name, one in queues.items():
        age = _duration(int(one.oldest_ready_age_seconds or 0))
        yield Line(
            f"stalled {name}", ("stalled", f"{one.ready} ready, and no worker claims", age, "", name), name
        )


def _sessions(idle: Sequence[listing.Entry], *, waiting: bool) -> Iterator[Line]:
    """The live sessions without a task that wait for a person, or the others."""
    for one in idle:
        if waiting and one.waits_for:
            yield Line(one.worker, ("asks", one.waits_for, "", one.name, ""), session=one.name)
        elif not waiting and not one.waits_for:
            yield Line(
                one.worker, (one.name, "a live session without a task", "", "", "", ""), session=one.name
            )


def _paused_accounts(store: Tessera, now_us: int) -> Iterator[Line]:
    for account, until_us in agent_limits.account_pauses(store).items():
        if until_us > now_us:
            what = f"at its account's limit until {rfc3339(until_us)[:16].replace('T', ' ')} UTC"
            yield Line(f"account {account}", (account, what, "", "", "", ""))


def _working(store: Tessera, workers: Sequence[models.WorkerView], now_us: int) -> Iterator[Line]:
    """The held tasks, each with what its model jobs have cost, and the workers that fell silent."""
    for one in workers:
        for task in one.tasks:
            share = "" if task.fraction is None else f"{task.fraction:.0%} "
            spent = sum(job.cost_usd or 0 for job in store.jobs(task.task_id, limit=PAGE_MAX).jobs)
            cells = (
                one.worker,
                _short(task.title or task.kind),
                _age(task.claimed_at, now_us),
                _short(share + (task.progress or "")),
                _dollars(spent),
                task.queue,
            )
            yield Line(f"{task.task_id} {one.worker}", cells, task.queue, task.task_id)
        if one.lapsed_at and not one.tasks:
            yield Line(
                f"silent {one.worker}", (one.worker, "fell silent", _age(one.lapsed_at, now_us), "", "", "")
            )


def _queues(
    queues: list[models.QueueConfig], counts: models.Counts, costs: models.Costs, stalled: Container[str]
) -> Iterator[Line]:
    """The queues, those with most to do first, and the one for the agents' limits last."""
    spent = {one.name: one.cost_usd for one in costs.queues}
    known = [(queue, counts.queues[queue.name]) for queue in queues if queue.name in counts.queues]
    known.sort(
        key=lambda one: (one[0].name == agent_limits.QUEUE, -(one[1].leased + one[1].ready + one[1].waiting))
    )
    for queue, has in known:
        numbers = map(str, (has.leased, has.ready, has.waiting, has.dead, has.done))
        state = "paused" if queue.paused else "stalled" if queue.name in stalled else ""
        yield Line(
            f"queue {queue.name}", (queue.name, state, *numbers, _dollars(spent.get(queue.name))), queue.name
        )


def _age(since: str, now_us: int) -> str:
    return _duration(max(now_us - instant_us(since), 0) // SECOND_US)


def _duration(seconds: int) -> str:
    size, unit = next((one for one in _UNITS if seconds >= one[0]), _UNITS[-1])
    return f"{seconds // size} {unit}"


def _short(text: str) -> str:
    return shortened(text, _TEXT)


def _dollars(amount: float | None) -> str:
    return f"{amount:.2f}" if amount else ""
