"""The data behind `tessera top` and `tessera status`: problems, running tasks and queues."""

from __future__ import annotations

import re
import shlex
import sys
from collections import Counter
from collections.abc import Collection, Container, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec import Struct, structs

from tessera.cli.common import text_layout
from tessera.cli.common.table_fitting import wrapped
from tessera.cli.common.text_layout import (
    NATURAL_WIDTH,
    STYLES,
    Group,
    Renderable,
    Text,
    duration,
    moment,
    view,
)
from tessera.cli.handover.views import answer_command
from tessera.cli.monitoring import team_rows
from tessera.cli.monitoring.own_names import OwnNames
from tessera.cli.monitoring.rows import ROWS_MAX, Problem, Row, Section, short
from tessera.cli.queues.limit_views import timed_pause
from tessera.cli.queues.views import ADD_A_TASK
from tessera.core.errors import NotFound
from tessera.core.limits import PAGE_MAX, SECOND_US
from tessera.core.states import STATES, state_word
from tessera.core.system.host_name import host_name
from tessera.core.text.money import amount_text, total_text
from tessera.core.text.safe_text import visible
from tessera.core.times.timestamps import instant_us, rfc3339
from tessera.features.user_tasks.names import (
    LANDING_QUEUE_SUFFIX,
    POLLING_QUEUE_SUFFIX,
    helper_queues,
    with_landings,
)
from tessera.features.user_tasks.problems import idle_since
from tessera.features.user_tasks.stored import Awaited, waiting_text
from tessera.swarm import blockers
from tessera.swarm.dependencies import task_status
from tessera.swarm.dependencies.blocked import Blockage, Monitor, summarize
from tessera.swarm.dependencies.task_status import UserTask
from tessera.swarm.git.checkout import CONTROL_DIRECTORY
from tessera.swarm.lifecycle.listing import read_title
from tessera.swarm.runners.agent_limits import accounts, approvals
from tessera.swarm.runners.live import listing
from tessera.swarm.runners.turns import outages
from tessera.swarm.supervisor import last_run, report, reported, summary
from tessera.swarm.supervisor import processes as supervisor
from tessera.swarm.supervisor.advice import Advice
from tessera.swarm.supervisor.report import Report, Run

if TYPE_CHECKING:
    from tessera import models
    from tessera.library import Tessera

STATUS_ROWS_MAX: Final = 10  # per section of `tessera status`
COST_SECONDS: Final = 24 * 3_600
_PULL_REQUESTS: Final = "Pull requests"


class Status(Struct, frozen=True):
    """The output of `tessera status --json`.

    The `dead` counts leave out failed tasks that a user has already retried or chosen not to retry.
    """

    as_of: str
    attention: list[Problem]
    workers: list[models.WorkerView]
    queues: dict[str, models.QueueCounts]
    cost_usd_24h: float
    unpriced_calls_24h: int
    suspended: dict[str, int]  # by queue, the `ready` tasks that the text shows as waiting
    agents: list[team_rows.JoinedAgent]
    report: Report | None = None  # of the latest `tessera up` in this repository
    doubts: list[Problem] = []  # separate, because scripts raise alerts when `attention` is not empty


class Dashboard(Struct, frozen=True):
    """A snapshot of a store, laid out for display."""

    time: str
    headline: str
    sections: tuple[Section, ...]
    paused: frozenset[str]
    status: Status
    names: OwnNames
    reviews: Sequence[Problem]  # pull requests that wait for a person, which are no reason for an alert

    @property
    def rows(self) -> list[Row]:
        """All rows, from top to bottom."""
        return [row for section in self.sections for row in section.rows]

    def plain(self) -> Renderable:
        """Return the dashboard as plain tables, for a pipe."""
        return Group(Text(self.headline), *(section.table() for section in self.sections))


def read_dashboard(
    store: Tessera,
    root: Path | None = None,
    monitor: Monitor | None = None,
    url: str | None = None,
    *,
    with_report: bool = False,
    for_people: bool = True,
) -> Dashboard:
    """Build the dashboard from a store. If `root` is given, include that repository's live agent sessions.

    `monitor` finds tasks that are blocked by a failed dependency. It caches its results, so a caller that
    refreshes the dashboard should pass the same instance each time.

    Given the store's `url`, the dashboard includes the agents that have joined its queues.
    `with_report` adds the report of the latest `tessera up` in `root`, which runs git. With `for_people`,
    its commands name the user's own tasks.
    """
    counts = store.counts()
    queues = store.queues()
    now_us = instant_us(counts.as_of)
    costs = store.costs(since=rfc3339(now_us - COST_SECONDS * SECOND_US))
    questions, blocked, has_more = _open_questions(store)
    has_parked = any(blockers.kind_of(each) is blockers.Kind.DEPENDENCY for each in blocked)
    blockages = (monitor or Monitor(store)).read() if has_parked else []
    silent = [each for each in blocked if blockers.kind_of(each) is blockers.Kind.IDLE]
    blocked = [
        each
        for each in blocked
        if blockers.kind_of(each) not in (blockers.Kind.DEPENDENCY, blockers.Kind.IDLE)
    ]
    blocked_count = len(blocked) + sum(len(each.task_ids) for each in blockages)
    failures = store.failures()
    workers = store.workers()
    store_health = store.health()
    health = store_health.queues
    paused = frozenset(queue.name for queue in queues if queue.paused)
    unresolved = sum((Counter(group.queues) for group in failures), Counter[str]())
    stored = {name: structs.replace(each, dead=unresolved[name]) for name, each in counts.queues.items()}
    totals = {name: structs.replace(each.as_shown(), dead=unresolved[name]) for name, each in health.items()}
    stalled = {name: each for name, each in totals.items() if each.stalled}
    suspended = {name: each.suspended for name, each in health.items() if each.suspended}
    swarms = {name: reported.of_queue(store, name) for name in with_landings(totals)}
    tasks = [task for own in swarms.values() for task in own]
    names = OwnNames(swarms)
    advice = Advice(own_ids=names.ids if for_people else {})
    found = _report(store, root, swarms, advice) if with_report and swarms else None
    tallied = [name for name, own in swarms.items() if own and not (found and name in found.totals)]
    team = team_rows.read(store, url, store_health, paused, workers) if url else team_rows.TeamRows()
    unexplained = {name: each for name, each in stalled.items() if name not in team.explained}
    busy = {worker.worker for worker in workers if worker.tasks}
    idle = [entry for entry in listing.entries(root) if entry.worker not in busy] if root else []

    problems = [
        *_killed(root),
        *islice(_expiring_keys(store), ROWS_MAX),
        *_questions(store, questions[:ROWS_MAX], swarms, now_us),
        *(_idle(each, now_us) for each in silent[:ROWS_MAX]),
        *islice(_blocked(blocked, now_us), ROWS_MAX),
        *(_blocked_by_dependency(store, each, now_us) for each in blockages[:ROWS_MAX]),
        *_sessions(idle, waiting=True),
        *islice(_failures(store, failures, now_us), ROWS_MAX),
        *team.problems,
        *islice(_stalled(unexplained), ROWS_MAX),
        *islice(_doubts(store, now_us), ROWS_MAX),
    ]
    joined = {agent.name for agent in team.agents}  # they respond, even if one of their leases expired
    shown = [worker for worker in workers if worker.tasks or worker.worker not in joined]
    polling = {name + POLLING_QUEUE_SUFFIX for name in swarms}
    at_work = (names.row(row) for row in _running(store, shown, now_us, polling))
    running = [*islice(at_work, ROWS_MAX), *_sessions(idle, waiting=False)]
    if approvals.QUEUE in totals:
        running += _paused_accounts(store, now_us)
    attention = [row.problem for row in problems if row.problem] + [
        Problem("paused", f"queue {name} is paused", f"tessera queues resume {name}", name)
        for name in sorted(paused)
    ]
    attention += _timed_pauses(store, totals)
    if root is not None:
        suffix = f"@{host_name(per_boot=True)}:{root}"  # of the names of this repository's workers
        problems, running = ([_without_suffix(row, suffix) for row in rows] for rows in (problems, running))
    time = f"{counts.as_of[11:19]} UTC"
    return Dashboard(
        time=time,
        headline=f"{_figures(totals, swarms, tasks)}, "
        f"{f'{blocked_count} blocked, ' if blocked_count else ''}"
        f"{len(questions)}{'+' if has_more else ''} to answer, "
        f"{total_text(f'{amount_text(costs.total_usd)} USD', costs.unpriced)} in 24 h, {time}"
        + "".join(f"\n{name}: {task_status.tally(swarms[name])}" for name in tallied),
        sections=(
            Section(
                "Needs attention",
                ("", "what", "age", "worker", "queue"),
                [*map(names.row, problems)],
                "Nothing.",
            ),
            Section(
                "Running",
                ("worker", "what", "time", "progress", "USD", "queue"),
                running,
                "No tasks are running.",
            ),
            *team.sections,
            *_pull_requests(store, tasks, now_us),
            Section(
                "Queues",
                ("queue", "", "running", "queued", "waiting", "failed", "done", "USD in 24 h"),
                _queues(totals, costs, paused, stalled, swarms)[:ROWS_MAX],
                f"No queues yet. {ADD_A_TASK}",
            ),
        ),
        paused=paused,
        names=names,
        reviews=list(islice(_reviews(store, tasks), ROWS_MAX)) if with_report else [],
        status=Status(
            counts.as_of,
            [each for each in attention if each.type != "doubt"],
            workers,
            stored,
            costs.total_usd,
            costs.unpriced,
            suspended,
            team.agents,
            found,
            [each for each in attention if each.type == "doubt"],
        ),
    )


def _report(
    store: Tessera, root: Path | None, swarms: dict[str, list[UserTask]], advice: Advice
) -> Report | None:
    """Report the repository's latest run. If none is recorded, report all tasks of `swarms`."""
    run, target = last_run.find(root)
    run = run or Run(tuple(swarms))
    if root is None or not swarms.keys() >= set(run.queues):
        return None
    return report.read(
        store, run, target, advice, tasks=[task for queue in run.queues for task in swarms[queue]]
    )


def _without_suffix(row: Row, suffix: str) -> Row:
    return structs.replace(
        row, cells=tuple(re.sub(rf"{re.escape(suffix)}(?=( #\d+)?$)", "", cell) for cell in row.cells)
    )


def _killed(root: Path | None) -> Iterator[Row]:
    if root is not None and supervisor.was_killed(root / CONTROL_DIRECTORY / supervisor.LOCK):
        problem = Problem("killed", "`tessera up` was killed: run it again", "tessera up")
        yield Row("killed", ("failed", problem.summary, "", "", ""), problem=problem)


def _expiring_keys(store: Tessera) -> Iterator[Row]:
    with suppress(NotFound):  # an older service
        for key in store.expiring_keys().keys:
            problem = Problem("key", key.summary, "tessera keys expiring")
            yield Row(key.key_id, ("key", problem.summary, "", "", ""), problem=problem)


def _open_questions(store: Tessera) -> tuple[list[models.Question], list[models.Question], bool]:
    """Return the open questions as `(ordinary, blockers, has_more)`.

    `ordinary` holds the questions that a person must answer. `blockers` holds notices that a task is blocked,
    for example by a failed dependency; Tessera stores these notices as questions too. `has_more` is True if
    some open questions were not read.
    """
    page = store.questions(open=True, limit=ROWS_MAX)
    found = page.questions
    has_more = page.next is not None
    if has_more and any(map(blockers.kind_of, found)):  # one problem can block many tasks
        found = list(blockers.all_open_questions(store, None))
        has_more = False
    ordinary = [question for question in found if blockers.kind_of(question) is None]
    return ordinary, list(filter(blockers.kind_of, found)), has_more


def _blocked_by_dependency(store: Tessera, blockage: Blockage, now_us: int) -> Row:
    """Return a dashboard row that reports a failed task and the tasks that it is blocking."""
    first = blockage.question
    command = f"tessera {shlex.join(blockage.fix)}"
    text = short(summarize(store, blockage))
    return Row(
        f"blocked {first.question_id}",
        ("blocked", f"{text} ({command})", _age(first.asked_at, now_us), "", first.queue),
        first.queue,
        first.task_id,
        problem=Problem("blocked", text, command, first.queue, first.task_id, len(blockage.task_ids)),
    )


def _idle(flag: models.Question, now_us: int) -> Row:
    """Return the row of an agent that its worker has flagged as idle."""
    text = short(flag.question)
    task_id = flag.task_id
    age = _age(rfc3339(idle_since(flag)), now_us)
    problem = Problem("idle", f"{text} (for {age})", f"tessera logs {task_id}", flag.queue, task_id)
    cells = ("idle", text, age, flag.asked_by or "", flag.queue)
    return Row(flag.question_id, cells, flag.queue, task_id, problem=problem)


def _blocked(questions: Sequence[models.Question], now_us: int) -> Iterator[Row]:
    """Yield dashboard rows for blocked tasks, grouped by queue and by type of problem.

    Each of `questions` asks the user to fix a problem that blocks one task, such as a failed setup command.
    """
    groups: dict[tuple[str, blockers.Kind | None], list[models.Question]] = {}
    for question in questions:
        groups.setdefault((question.queue, blockers.kind_of(question)), []).append(question)
    for (queue, kind), (first, *others) in groups.items():
        first_line, message = blockers.description(first)
        subject = f"{len(others) + 1} tasks" if others else first_line
        text = short(f"{subject}: {message}" if subject else message)
        command = f"tessera answer {first.question_id}"
        yield Row(
            f"blocked {queue} {kind}",
            ("blocked", text, _age(first.asked_at, now_us), first.asked_by or "", queue),
            queue,
            first.task_id,
            # Only a failing target branch needs an answer. Other tasks resume once the problem is fixed.
            question_id=first.question_id if kind is blockers.Kind.TARGET_FAILS else "",
            problem=Problem("blocked", text, command, queue, first.task_id, len(others) + 1),
        )


def _questions(
    store: Tessera, questions: Sequence[models.Question], swarms: Container[str], now_us: int
) -> Iterator[Row]:
    for asked in questions:
        text = short(asked.question)
        queue = asked.queue
        task_id = asked.task_id
        title = read_title(store, task_id) if queue in swarms else None
        is_review = asked.purpose == "review"
        cells = (
            "review" if is_review else "asks",
            f"{title}: {text}" if title else text,
            _age(asked.asked_at, now_us),
            asked.asked_by or "",
            queue,
        )
        problem = Problem(
            "review" if is_review else "question", text, answer_command(asked), queue, task_id, title=title
        )
        yield Row(asked.question_id, cells, queue, task_id, asked.question_id, is_review, problem=problem)


def _failures(store: Tessera, groups: Sequence[models.FailureGroup], now_us: int) -> Iterator[Row]:
    """Yield one row for each group of dead tasks with a similar error.

    If the group has only one task and that task is recent, the row also shows the task's title and worker.
    """
    recent = store.find_tasks(state="dead", unresolved=True, limit=ROWS_MAX).tasks if groups else []
    tasks = {task.task_id: task for task in recent}
    for group in groups:
        task_id = group.last_task_id
        cause = group.cause if group.count > 1 else ""
        task = None if cause else tasks.get(task_id)
        subject = f"{group.count} tasks" if cause else (task.title or task.kind) if task else task_id
        text = short(f"{subject}: {group.error}")
        queue = next(iter(group.queues)) if len(group.queues) == 1 else ""
        cells = (
            "failed",
            text,
            _age(group.last_at, now_us),
            (task and task.worker) or "",
            ", ".join(group.queues),
        )
        command = f"tessera retry --cause {cause}" if cause else f"tessera retry {task_id}"
        problem = Problem("dead", text, command, queue or None, task_id, group.count)
        yield Row(cause or task_id, cells, queue, task_id, dead=True, cause=cause, problem=problem)


def _doubts(store: Tessera, now_us: int) -> Iterator[Row]:
    with suppress(NotFound):  # an older service
        found = store.doubt_groups()
        for group in found.groups:
            count = f"{group.count:,}{'+' if found.more else ''} task{'' if group.count == 1 else 's'}"
            first_sentence = re.split(r"(?<=\D)\. ", group.text)[0]
            text = short(f"{count} of {group.kind}: {first_sentence}")
            queue = next(iter(group.queues)) if len(group.queues) == 1 else ""
            command = f"tessera tasks doubts --cause {group.cause}"
            cells = ("doubt", text, _age(group.last_at, now_us), "", ", ".join(group.queues))
            problem = Problem("doubt", text, command, queue or None, group.task_id, group.count)
            yield Row(f"doubt {group.cause}", cells, queue, group.task_id, problem=problem)


def _stalled(queues: dict[str, models.QueueHealth]) -> Iterator[Row]:
    for name, health in queues.items():
        text = f"{health.ready} queued, but no worker is claiming"
        age = duration(health.oldest_ready_age_seconds or 0)
        problem = Problem(
            "stalled", f"{text} (for {age})", f"tessera work {name} --worker NAME -- COMMAND", name
        )
        yield Row(f"stalled {name}", ("stalled", text, age, "", name), name, problem=problem)


def _timed_pauses(store: Tessera, totals: dict[str, models.QueueHealth]) -> Iterator[Problem]:
    """Yield the queues that are idle because of `tessera limits pause`. Each check costs a request."""
    idle = (name for name, counts in totals.items() if counts.ready and not counts.leased)
    for name in islice(idle, STATUS_ROWS_MAX):
        if pause := timed_pause(store, name):
            yield Problem("paused", pause, f"tessera limits pause {name} 0", name)


def _sessions(idle: Sequence[listing.Entry], *, waiting: bool) -> Iterator[Row]:
    """Yield rows for live agent sessions that have no task.

    With `waiting=True`, yield the sessions that need input from the user. With `waiting=False`, yield the
    sessions that are simply idle.
    """
    for entry in idle:
        name = entry.name
        if waiting and entry.waits_for:
            problem = Problem("session", f"{name}: {entry.waits_for}", f"tessera open {name}")
            yield Row(entry.worker, ("asks", entry.waits_for, "", name, ""), session=name, problem=problem)
        elif not waiting and not entry.waits_for:
            yield Row(entry.worker, (name, "a live session without a task", "", "", "", ""), session=name)


def _paused_accounts(store: Tessera, now_us: int) -> Iterator[Row]:
    for account, (until_us, reason) in accounts.account_pauses(store).items():
        if until_us > now_us:
            state = (
                f"paused by a {outages.REASON}"
                if reason.startswith(outages.REASON)
                else "at its account's limit"
            )
            text = f"{state} until {rfc3339(until_us)[:16].replace('T', ' ')} UTC"
            yield Row(f"account {account}", (account, text, "", "", "", ""))


def _running(
    store: Tessera, workers: Sequence[models.WorkerView], now_us: int, hidden: Container[str]
) -> Iterator[Row]:
    """Yield a row for each leased task and each unresponsive worker, except tasks in `hidden` queues."""
    for worker in workers:
        name = worker.worker
        tasks = [task for task in worker.tasks if task.queue not in hidden]
        for number, task in enumerate(tasks, 1):
            percent = "" if task.fraction is None else f"{task.fraction:.0%} "
            costs = [job.cost_usd for job in store.jobs(task.task_id, limit=PAGE_MAX).jobs]
            cells = (
                f"{name} #{number}" if len(tasks) > 1 else name,
                short(task.title or task.kind),
                _age(task.claimed_at, now_us),
                short(percent + (task.progress or "")),
                _dollars(sum(filter(None, costs)), costs.count(None)),
                task.queue,
            )
            yield Row(f"{task.task_id} {name}", cells, task.queue, task.task_id)
        if worker.lapsed_at and not (worker.tasks or worker.has_recovered):
            yield Row(
                f"silent {name}", (name, "stopped responding", _age(worker.lapsed_at, now_us), "", "", "")
            )


def _pull_requests(store: Tessera, tasks: Sequence[UserTask], now_us: int) -> Iterator[Section]:
    """Yield the section with the open pull requests, if there are any."""
    rows = (
        Row(
            f"pull request {link.url}",
            (
                link.with_advice(
                    f"#{link.number} {waiting_text(link.waiting_for, link.detail)}"
                    f"{' ·' if link.detail else ':'}"
                    f" {read_title(store, task.task_ids[0])} ({link.url})"
                ),
                _age(task.last.created_at, now_us),
            ),
            task.last.queue,
            task.last.task_id,
            shown_id=task.task_ids[0],
        )
        for task in tasks
        if (link := task.pull_request) and link.waiting_for
    )
    if shown := list(islice(rows, ROWS_MAX)):
        yield Section(_PULL_REQUESTS, ("what", "age"), shown, "")


def _reviews(store: Tessera, tasks: Sequence[UserTask]) -> Iterator[Problem]:
    for task in tasks:
        if (link := task.pull_request) and link.waiting_for in (Awaited.REVIEW, Awaited.MERGE):
            title = read_title(store, task.task_ids[0])
            yield Problem("review", str(link), "", task.first.queue, task.last.task_id, title=title)


def _figures(
    totals: dict[str, models.QueueHealth], swarms: Collection[str], tasks: Sequence[UserTask]
) -> str:
    """Count running, ready, waiting and failed tasks. In `swarms`, only the user's `tasks` count."""
    plain = [totals[name] for name in totals.keys() - {*swarms, *helper_queues(swarms), approvals.QUEUE}]
    states = Counter(map(_plain_state, tasks))
    running = sum(each.leased for each in plain) + states["leased"]
    ready = sum(each.ready for each in plain) + states["ready"]
    failed = sum(each.dead for each in plain) + states["dead"]
    count = sum(each.waiting for each in plain)
    waiting = f"{count} waiting, " if count else ""
    return f"{running} running, {ready} queued, {waiting}{failed} failed"


def _queues(
    totals: dict[str, models.QueueHealth],
    costs: models.Costs,
    paused: frozenset[str],
    stalled: Container[str],
    swarms: dict[str, list[UserTask]],
) -> list[Row]:
    """Return one row per queue, starting with the queue that has the most unfinished tasks.

    A swarm's queue counts the user's tasks, and stands for its internal queues too. Those are listed only
    while they are paused, so that they can be resumed.
    """
    totals = totals | {name: _user_counts(totals[name], own) for name, own in swarms.items()}
    spent = {each.name: [each] for each in costs.queues}
    for name in swarms:
        landings = name + LANDING_QUEUE_SUFFIX
        if landings not in paused:
            spent.setdefault(name, []).extend(spent.pop(landings, ()))
    hidden = {*helper_queues(swarms), approvals.QUEUE} - paused
    cost = {
        name: _dollars(sum(each.cost_usd for each in parts), sum(each.unpriced for each in parts))
        for name, parts in spent.items()
    }
    backlog = {name: counts.leased + counts.ready + counts.waiting for name, counts in totals.items()}
    rows = []
    for name in sorted(
        totals.keys() - hidden, key=lambda name: (name == approvals.QUEUE, -backlog[name], name)
    ):
        counts = totals[name]
        numbers = map(str, (counts.leased, counts.ready, counts.waiting, counts.dead, counts.done))
        is_stalled = name in stalled or name + LANDING_QUEUE_SUFFIX in stalled
        state = "paused" if name in paused else "stalled" if is_stalled else ""
        rows.append(Row(f"queue {name}", (name, state, *numbers, cost.get(name, "")), name))
    return rows


def _user_counts(counts: models.QueueHealth, tasks: Sequence[UserTask]) -> models.QueueHealth:
    """Count each of the user's `tasks` once, by the nearest state of a plain task."""
    states = Counter(map(_plain_state, tasks))
    return structs.replace(counts, **{name: states[name] for name in STATES})


def _plain_state(task: UserTask) -> str:
    if task.status in task_status.UNFINISHED and task.last.state != "leased":
        is_queued = task.status is task_status.Status.TO_DO and task.last.queue == task.first.queue
        return "ready" if is_queued else "waiting"
    if task.status is task_status.Status.FAILED:
        return "dead"
    return "cancelled" if task.last.state == "dead" else task.last.state


def _age(since: str, now_us: int) -> str:
    return duration(max(now_us - instant_us(since), 0) // SECOND_US)


def _dollars(amount: float, unpriced: int) -> str:
    return total_text(amount_text(amount), unpriced, short=True) if amount else ""


def _report_lines(found: Report, pull_requests: Container[str]) -> Iterator[Text]:
    """Lay out a report, without the `pull_requests` that need nothing, which have their own table."""
    if found.started_at:
        yield Text(f"The latest run started at {moment(found.started_at)}.")
    rows = [row for row in found.tasks if row.commands or row.needs_you or row.task_id not in pull_requests]
    for line in summary.lines(structs.replace(found, tasks=rows), Advice(), summary.width_of(sys.stdout)):
        yield Text(*line)


@view
def _status(dashboard: Dashboard) -> Renderable:
    """Lay out the output of `tessera status`.

    Each type of problem has its own maximum number of rows, so that many problems of one type cannot hide the
    other types.
    """
    width = text_layout.terminal_width() or NATURAL_WIDTH
    parts: list[Renderable] = [*map(Text, wrapped(dashboard.headline, width))]
    found = dashboard.status.report
    problems = [*dashboard.status.attention, *dashboard.reviews, *dashboard.status.doubts]
    covered = {row.last_id for row in found.tasks if row.commands or row.needs_you} if found else set()
    problems = [each for each in problems if each.task_id not in covered or each.count > 1]
    if found:
        tables = (section for section in dashboard.sections if section.title == _PULL_REQUESTS)
        parts += _report_lines(found, {row.shown_id for table in tables for row in table.rows})
    is_calm = not (problems or covered or (found and found.plan_edits))
    if problems or is_calm:
        parts += [Text(), Text("Needs attention", "bold")]
    seen = Counter[str]()
    for problem in map(dashboard.names.problem, problems):
        seen[problem.type] += 1
        if seen[problem.type] <= STATUS_ROWS_MAX:
            where = f" [{problem.queue}]" if problem.queue and problem.type != "paused" else ""
            label = (f"{state_word(problem.type):10}", STYLES.get(state_word(problem.type), "yellow"))
            title = f"{problem.title}: " if problem.title else ""
            lines = wrapped(visible(f"{title}{problem.summary}{where}"), width - 10)
            parts.append(Text.assemble(label, (f"\n{'':10}".join(lines), "")))
            if problem.command:
                parts.append(Text(visible(f"{'':10}$ {problem.command}"), "dim"))
    if is_calm:
        parts.append(Text("Nothing."))
    parts += [section.table(STATUS_ROWS_MAX) for section in dashboard.sections[1:]]
    if max(0, *seen.values(), *(len(section.rows) for section in dashboard.sections[1:])) > STATUS_ROWS_MAX:
        parts += [Text(), Text(f"Only the first {STATUS_ROWS_MAX} of each are shown. See more: tessera top")]
    return Group(*parts)
