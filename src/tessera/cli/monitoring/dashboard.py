"""The data behind `tessera top` and `tessera status`: problems, running tasks, agents and queues.

A team's queue holds coding tasks. Each has internal helper queues, such as the one for a workflow's
checks, which are shown as part of it. A job is the tree of tasks that one agent has delegated. `dead` is
the API's name for failed, `leased` for running, and a doubt is a warning that a resumed task may behave
differently.
"""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Container, Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec import Struct, structs

from tessera import models
from tessera.changes.names import LIMITS_QUEUE, POLLING_QUEUE_SUFFIX, helper_queues
from tessera.changes.problems import Kind, kind_of
from tessera.cli.common import started_agents, text_layout
from tessera.cli.common.text_layout import NATURAL_WIDTH, STYLES, Group, Renderable, Text, view, wrapped
from tessera.cli.common.unknown_names import ADD_A_TASK
from tessera.cli.monitoring import job_rows
from tessera.cli.monitoring.agents import Agents
from tessera.cli.monitoring.rows import PULL_REQUESTS, ROWS_MAX, OwnNames, Row, Section, TeamState
from tessera.core.limits import PAGE_MAX, SECOND_US
from tessera.core.locations.default_catalog import default_catalog
from tessera.core.names import LANDING_QUEUE_SUFFIX
from tessera.core.paging import all_items
from tessera.core.redaction import redact
from tessera.core.states import state_word
from tessera.core.system.identity import host_name
from tessera.core.task_addresses import agent_name
from tessera.core.text.money import amount_text, total_text
from tessera.core.text.safe_text import visible
from tessera.core.timestamps import instant_us, rfc3339
from tessera.library import Tessera
from tessera.monitoring import attention
from tessera.monitoring.agent_reasons import AgentReasons
from tessera.monitoring.attention import Finding, Problem, advice, age, short
from tessera.monitoring.triage.agent_list import AgentList

if TYPE_CHECKING:
    from tessera.landing.dependencies.blocked import Monitor
    from tessera.monitoring.attention import TeamReport
    from tessera.team.supervisor.report import Report

STATUS_ROWS_MAX: Final = 10  # per section of `tessera status`
JOB_TASKS_MAX: Final = 10  # the most urgent ones of each job, besides the tasks above them
COST_SECONDS: Final = 24 * 3_600
# Problems are listed in this order. Questions and reviews are listed together.
_ORDER: Final = (
    "killed", "key", "question", "idle", "blocked", "session", "dead", "mail", "unread", "agent", "stalled",
    "worker", "doubt", "paused", "unused",
)  # fmt: skip
_LABELS: Final = {"killed": "failed", "dead": "failed", "question": "asks", "session": "asks"}  # in `top`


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
    agents: list[JoinedAgent]
    report: Report | None = None  # of the latest `tessera up` in this repository
    # These are separate, because scripts raise alerts when `attention` is not empty.
    doubts: list[Problem] = []
    unresponsive: list[Problem] = []  # workers, for an hour after their last response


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
    `with_report` adds the report of the latest `tessera up` in `root`, which runs git. `for_people` adds the
    trees of the current jobs.
    """
    stalls = started_agents.stalls(url, store) if url else []  # first, as this may withdraw questions
    counts = store.counts()
    queues = store.queues()
    now_us = instant_us(counts.as_of)
    costs = store.costs(since=rfc3339(now_us - COST_SECONDS * SECOND_US))
    questions, has_more = _open_questions(store)
    # Some questions report a problem that blocks a task. For an ordinary question, the kind is None.
    kinds = Counter(map(kind_of, questions))
    failures = store.failures()
    workers = store.workers_page()
    if workers.next is not None:
        workers = structs.replace(workers, workers=store.workers())
    store_health = store.health()
    health = store_health.queues
    paused = frozenset(queue.name for queue in queues if queue.paused)
    unresolved = sum((Counter(group.queues) for group in failures), Counter[str]())
    stored = {name: structs.replace(each, dead=unresolved[name]) for name, each in counts.queues.items()}
    totals = {name: structs.replace(each.as_shown(), dead=unresolved[name]) for name, each in health.items()}
    suspended = {name: each.suspended for name, each in health.items() if each.suspended}
    agents = Agents(url, lambda: store) if url else AgentReasons(AgentList([]))
    joined = list(_joined_agents(agents.listed, workers.workers))

    needs = attention.read(
        store,
        agents,
        store_health,
        paused,
        # `change_rows` traces failed dependencies to their causes.
        questions=[each for each in questions if kind_of(each) is not Kind.DEPENDENCY],
        failures=failures,
        workers=workers,
        dead_tasks=store.find_tasks(state="dead", unresolved=True, limit=ROWS_MAX).tasks if failures else (),
        limit=ROWS_MAX,
    )

    findings = needs.problems
    team = TeamState()
    teams = [queue.name for queue in queues if queue.coding_agents]
    if root or teams or LIMITS_QUEUE in totals or kinds[Kind.DEPENDENCY]:
        from tessera.cli.monitoring import change_rows

        team = change_rows.read(
            store,
            root,
            teams,
            now_us,
            has_limits=LIMITS_QUEUE in totals,
            monitor=monitor,
            has_blocked_tasks=bool(kinds[Kind.DEPENDENCY]),
            busy={worker.worker for worker in workers.workers if worker.tasks},
            stalls=stalls,
            with_report=with_report,
        )
        findings = [change_rows.with_title(store, each, teams) for each in findings]
    names = OwnNames(teams, team.own_ids)
    blocked_count = team.blocked_tasks + sum(
        count for kind, count in kinds.items() if kind not in (None, Kind.DEPENDENCY, Kind.IDLE)
    )
    findings = [*findings, *team.findings, *(_unread_mail() if url else ())]
    findings.sort(key=lambda each: _ORDER.index("question" if each.type == "review" else each.type))
    findings = [*stalls, *findings]

    problems = [_problem_row(each, now_us) for each in findings]
    polling = {name + POLLING_QUEUE_SUFFIX for name in teams}
    at_work = (names.row(row) for row in _running(store, workers.workers, now_us, polling))
    running = [*islice(at_work, ROWS_MAX), *team.idle]
    if root is not None:
        suffix = f"@{host_name(per_boot=True)}:{root}"  # of the names of this repository's workers
        problems, running = ([_without_suffix(row, suffix) for row in rows] for rows in (problems, running))

    time = f"{counts.as_of[11:19]} UTC"
    figures = (
        _figures(totals, teams),
        f"{blocked_count} blocked" if blocked_count else "",
        f"{kinds[None]}{'+' if has_more else ''} to answer",
        f"{total_text(f'{amount_text(costs.total_usd)} USD', costs.unpriced)} in 24 h",
        time,
    )
    return Dashboard(
        time=time,
        headline=", ".join(filter(None, figures)) + team.tallies,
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
            *(map(job_rows.section, _current_jobs(store, now_us)) if for_people else ()),
            *_agent_sections(joined, needs.team),
            *team.sections,
            Section(
                "Queues",
                ("queue", "", "running", "queued", "waiting", "failed", "done", "USD in 24 h"),
                _queues(totals, costs, paused, teams)[:ROWS_MAX],
                f"No queues yet. {ADD_A_TASK}",
            ),
        ),
        paused=paused,
        names=names,
        reviews=team.reviews,
        status=Status(
            as_of=counts.as_of,
            attention=[each.as_problem() for each in findings if each.type not in ("doubt", "worker")],
            workers=workers.workers,
            queues=stored,
            cost_usd_24h=costs.total_usd,
            unpriced_calls_24h=costs.unpriced,
            suspended=suspended,
            agents=joined,
            report=team.report,
            doubts=[each.as_problem() for each in findings if each.type == "doubt"],
            unresponsive=[each.as_problem() for each in findings if each.type == "worker"],
        ),
    )


def _current_jobs(store: Tessera, now_us: int) -> list[models.TeamJob]:
    """Return the leads' unfinished jobs, and the latest one if it has ended recently."""
    jobs = [job for job in job_rows.read(store, JOB_TASKS_MAX) if job.lead]
    is_fresh = bool(jobs) and instant_us(jobs[0].updated_at) > now_us - COST_SECONDS * SECOND_US
    return [job for job in jobs if not job.is_finished or (is_fresh and job is jobs[0])]


def _without_suffix(row: Row, suffix: str) -> Row:
    return structs.replace(
        row, cells=tuple(re.sub(rf"{re.escape(suffix)}(?=( #\d+)?$)", "", cell) for cell in row.cells)
    )


def _open_questions(store: Tessera) -> tuple[list[models.Question], bool]:
    """Return the open questions, including reports of blocked tasks, and whether some were not read."""
    page = store.questions(open=True, limit=ROWS_MAX)
    # One problem can block many tasks.
    if page.next is not None and any(map(kind_of, page.questions)):
        return list(all_items(store.questions, open=True, limit=PAGE_MAX)), False
    return page.questions, page.next is not None


def _problem_row(problem: Finding, now_us: int) -> Row:
    queue = problem.queue or ""
    text = problem.what or problem.summary
    cells = (
        _LABELS.get(problem.type, problem.type),
        f"{problem.title}: {text}" if problem.title else text,
        age(problem.since, now_us) if problem.since else "",
        problem.worker or "",
        ", ".join(problem.queues) or queue,
    )
    return Row(
        f"{problem.type} {problem.subject or problem.question_id or problem.summary} {queue}",
        cells,
        queue,
        problem.task_id or "",
        problem.question_id,
        is_review=problem.type == "review",
        dead=problem.type == "dead",
        cause=problem.subject if problem.type == "dead" and problem.count > 1 else "",
        session=problem.subject if problem.type == "session" else "",
    )


def _running(
    store: Tessera, workers: Sequence[models.WorkerView], now_us: int, hidden: Container[str]
) -> Iterator[Row]:
    """Yield a row for each leased task, except those in `hidden` queues."""
    for worker in workers:
        name = worker.worker
        tasks = [task for task in worker.tasks if task.queue not in hidden]
        for number, task in enumerate(tasks, 1):
            percent = "" if task.fraction is None else f"{task.fraction:.0%} "
            costs = [job.cost_usd for job in store.jobs(task.task_id, limit=PAGE_MAX).jobs]
            agent = agent_name(name, task.task_id, task.queue)
            cells = (
                f"{name} #{number}" if len(tasks) > 1 and agent == name else agent,
                short(task.title or task.kind),
                age(task.claimed_at, now_us),
                short(percent + (task.progress or "")),
                _dollars(sum(filter(None, costs)), costs.count(None)),
                task.queue,
            )
            yield Row(f"{task.task_id} {name}", cells, task.queue, task.task_id)


def _figures(totals: dict[str, models.QueueHealth], teams: Sequence[str]) -> str:
    """Count running, ready, waiting and failed tasks, except those in the internal queues of `teams`."""
    queues = [totals[name] for name in totals.keys() - {*helper_queues(teams), LIMITS_QUEUE}]
    running = sum(queue.leased for queue in queues)
    ready = sum(queue.ready for queue in queues)
    failed = sum(queue.dead for queue in queues)
    count = sum(queue.waiting for queue in queues)
    waiting = f"{count} waiting, " if count else ""
    return f"{running} running, {ready} queued, {waiting}{failed} failed"


def _queues(
    totals: dict[str, models.QueueHealth],
    costs: models.Costs,
    paused: frozenset[str],
    teams: Sequence[str],
) -> list[Row]:
    """Return one row per queue, starting with the queue that has the most unfinished tasks.

    A team's queue stands for its internal queues too. Those are listed only while they are paused, so that
    they can be resumed.
    """
    stalled = {name for name, each in totals.items() if each.stalled}
    spent = {each.name: [each] for each in costs.queues}
    for name in teams:
        landings = name + LANDING_QUEUE_SUFFIX
        if landings not in paused:
            spent.setdefault(name, []).extend(spent.pop(landings, ()))
    hidden = {*helper_queues(teams), LIMITS_QUEUE} - paused
    cost = {
        name: _dollars(sum(each.cost_usd for each in parts), sum(each.unpriced for each in parts))
        for name, parts in spent.items()
    }
    backlog = {name: counts.leased + counts.ready + counts.waiting for name, counts in totals.items()}
    rows = []
    for name in sorted(totals.keys() - hidden, key=lambda name: (name == LIMITS_QUEUE, -backlog[name], name)):
        counts = totals[name]
        numbers = map(str, (counts.leased, counts.ready, counts.waiting, counts.dead, counts.done))
        is_stalled = name in stalled or name + LANDING_QUEUE_SUFFIX in stalled
        state = "paused" if name in paused else "stalled" if is_stalled else ""
        rows.append(Row(f"queue {name}", (name, state, *numbers, cost.get(name, "")), name))
    return rows


def _dollars(amount: float, unpriced: int) -> str:
    return total_text(amount_text(amount), unpriced, short=True) if amount else ""


@view
def _status(dashboard: Dashboard) -> Renderable:
    """Lay out the output of `tessera status`.

    Each type of problem has its own maximum number of rows, so that many problems of one type cannot hide the
    other types.
    """
    width = text_layout.terminal_width() or NATURAL_WIDTH
    parts: list[Renderable] = [*map(Text, wrapped(dashboard.headline, width))]
    report = dashboard.status.report
    status = dashboard.status
    problems = [*status.attention, *status.unresponsive, *dashboard.reviews, *status.doubts]
    # The report already shows these tasks' problems, so they are not listed again.
    covered = {row.last_id for row in report.tasks if row.commands or row.needs_you} if report else set()
    problems = [each for each in problems if each.task_id not in covered or each.count > 1]
    if report:
        from tessera.cli.monitoring.change_rows import report_lines

        tables = (section for section in dashboard.sections if section.title == PULL_REQUESTS)
        parts += report_lines(report, {row.shown_id for table in tables for row in table.rows})
    is_calm = not (problems or covered or (report and report.plan_edits))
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
    parts += [
        section.table(None if section.is_tree else STATUS_ROWS_MAX) for section in dashboard.sections[1:]
    ]
    lengths = (len(section.rows) for section in dashboard.sections[1:] if not section.is_tree)
    if max(0, *seen.values(), *lengths) > STATUS_ROWS_MAX:
        parts += [Text(), Text(f"Only the first {STATUS_ROWS_MAX} of each are shown. See more: tessera top")]
    return Group(*parts)


class JoinedAgent(Struct, frozen=True):
    """An agent that has joined queues. `state` is busy, idle, blocked, detached or unknown."""

    name: str
    program: str
    state: str
    queues: list[str]
    directory: str
    task: str | None  # the title
    reason: str | None  # why it cannot be woken, or takes no tasks
    is_local: bool


def _joined_agents(agents: AgentList, workers: Sequence[models.WorkerView]) -> Iterator[JoinedAgent]:
    """Describe the running agents."""
    titles = {each.worker: "; ".join(task.title or task.kind for task in each.tasks) for each in workers}
    for agent in agents.running:
        yield JoinedAgent(
            name=agent.name,
            program=agent.program,
            state=agent.state,
            queues=agent.queues,
            directory=agent.directory,
            task=titles.get(agent.name) or None,
            reason=agents.remark(agent) or None,
            is_local=agents.is_local(agent),
        )


def _unread_mail() -> Iterator[Finding]:
    """Yield the user's unread mail as one problem, if there is any."""
    if not os.path.exists(default_catalog()):
        return
    from tessera.team.joined import mail_recipients

    if messages := mail_recipients.unread_by_user_or_nothing():
        *earlier, latest = messages
        text = short(redact(f"{latest.from_}: {latest.subject or latest.body}"))
        more = f" (and {len(earlier):,} more)" if earlier else ""
        yield advice("mail", text + more, "tessera mail unread", count=len(messages))


def _agent_sections(agents: list[JoinedAgent], report: TeamReport) -> Iterator[Section]:
    """Yield the agents and the tasks that are queued for them, if there are any."""
    if agents:
        columns = ("name", "state", "queues", "directory", "what", "note")
        yield Section("Agents", columns, list(map(_agent_row, agents[:ROWS_MAX])), "")
    rows = [
        Row(f"for {each.queue} {each.recipient}", (each.recipient, str(each.tasks), each.queue), each.queue)
        for each in report.waiting
        if each.absence is None  # the others need attention
    ]
    if rows:
        yield Section("Queued for an agent", ("for", "tasks", "queue"), rows[:ROWS_MAX], "")


def _agent_row(agent: JoinedAgent) -> Row:
    place = agent.directory if agent.is_local else "another machine"
    cells = (
        agent.name,
        agent.state,
        ", ".join(agent.queues),
        place,
        short(agent.task or ""),
        agent.reason or "",
    )
    return Row(f"agent {agent.name} {place}", cells)
