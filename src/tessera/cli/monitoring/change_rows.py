"""The parts of the dashboard that describe coding agents. A store without them does not import this.

A live session is an interactive agent that the user can attach to.
"""

from __future__ import annotations

import shlex
import sys
from collections.abc import Container, Iterator, Sequence
from itertools import islice
from pathlib import Path

from msgspec import structs

from tessera.changes.stored import waiting_text
from tessera.cli.common.text_layout import Text
from tessera.cli.monitoring.rows import PULL_REQUESTS, ROWS_MAX, Row, Section, TeamState
from tessera.core.timestamps import moment, rfc3339
from tessera.landing.dependencies import task_status
from tessera.landing.dependencies.blocked import Blockage, Monitor, summarize
from tessera.landing.dependencies.task_status import UserTask
from tessera.landing.lifecycle.team_tasks import read_title
from tessera.library import Tessera
from tessera.monitoring.attention import Finding, Problem, age, short
from tessera.team.agents.live import listing
from tessera.team.supervisor import last_run, locks, report, summary
from tessera.team.supervisor.advice import Advice
from tessera.team.supervisor.report import Report, Run


def read(
    store: Tessera,
    root: Path | None,
    teams: Sequence[str],
    now_us: int,
    *,
    has_limits: bool,
    monitor: Monitor | None,
    has_blocked_tasks: bool,
    busy: Container[str],
    stalls: Sequence[Finding],
    with_report: bool,
) -> TeamState:
    """Read the state of the queues `teams`. `busy` names the workers that have a task.

    For the other arguments, see `read_dashboard`.
    """
    blockages = (monitor or Monitor(store)).read() if has_blocked_tasks else []
    tasks_by_queue = {name: task_status.of_queue(store, name) for name in teams}
    tasks = [task for queue_tasks in tasks_by_queue.values() for task in queue_tasks]
    run_report = _report(store, root, tasks_by_queue) if with_report and tasks_by_queue else None
    tallied = [
        name
        for name, members in tasks_by_queue.items()
        if members and not (run_report and name in run_report.totals)
    ]
    idle = [entry for entry in listing.entries(root) if entry.worker not in busy] if root else []
    return TeamState(
        own_ids={task.task.task_id: task.change_id for task in tasks if task.task_ids[1:]},
        blocked_tasks=sum(len(blockage.task_ids) for blockage in blockages),
        findings=[
            *(_blocked_by_dependency(store, blockage) for blockage in blockages[:ROWS_MAX]),
            *_killed(root),
            *(_waiting_session(entry) for entry in idle if entry.waits_for),
            *(_account_remedies(store, now_us, stalls) if has_limits else ()),
        ],
        idle=[
            *(_idle_session(entry) for entry in idle if not entry.waits_for),
            *(_paused_accounts(store, now_us) if has_limits else ()),
        ],
        tallies="".join(f"\n{name}: {task_status.tally_tasks(tasks_by_queue[name])}" for name in tallied),
        sections=list(_pull_requests(tasks, now_us)),
        reviews=list(islice(_reviews(tasks), ROWS_MAX)) if with_report else [],
        report=run_report,
    )


def _report(store: Tessera, root: Path | None, tasks_by_queue: dict[str, list[UserTask]]) -> Report | None:
    """Report the repository's latest run. If none is recorded, report all the given tasks."""
    run, target = last_run.find(root)
    run = run or Run(tuple(tasks_by_queue))
    if root is None or not tasks_by_queue.keys() >= set(run.queues):
        return None
    return report.read(
        store, run, target, Advice(), tasks=[task for queue in run.queues for task in tasks_by_queue[queue]]
    )


def _blocked_by_dependency(store: Tessera, blockage: Blockage) -> Finding:
    """Describe a failed task and the tasks that it is blocking."""
    first = blockage.question
    command = f"tessera {shlex.join(blockage.fix)}"
    text = short(summarize(store, blockage))
    return Finding(
        "blocked",
        text,
        command,
        first.queue,
        first.task_id,
        len(blockage.task_ids),
        subject=first.question_id,
        what=f"{text} ({command})",
        since=first.asked_at,
    )


def _killed(root: Path | None) -> Iterator[Finding]:
    if root is not None and locks.was_killed(locks.up_lock(root)):
        yield Finding("killed", "`tessera up` was killed: run it again", "tessera up")


def _waiting_session(entry: listing.Entry) -> Finding:
    """Describe a live session that has no task, and needs input from the user."""
    name = entry.name
    summary = f"{name}: {entry.waits_for}"
    return Finding(
        "session", summary, f"tessera open {name}", subject=name, what=entry.waits_for, worker=name
    )


def _idle_session(entry: listing.Entry) -> Row:
    return Row(
        entry.worker, (entry.name, "a live session without a task", "", "", "", ""), session=entry.name
    )


def _account_remedies(store: Tessera, now_us: int, stalls: Sequence[Finding]) -> Iterator[Finding]:
    """Yield the command that ends each model account's pause, unless one of `stalls` already names it."""
    from tessera.team.agents import agent_limits

    for account, (until_us, _) in agent_limits.account_pauses(store).items():
        command = agent_limits.end_command(account)
        if until_us > now_us and not any(command in stall.summary for stall in stalls):
            yield Finding("paused", f"the agents of {account} are paused", command, subject=account)


def _paused_accounts(store: Tessera, now_us: int) -> Iterator[Row]:
    from tessera.team.agents import agent_limits

    for account, (until_us, reason) in agent_limits.account_pauses(store).items():
        if until_us > now_us:
            state = (
                f"paused by a {agent_limits.OUTAGE_REASON}"
                if reason.startswith(agent_limits.OUTAGE_REASON)
                else "at its account's limit"
            )
            text = f"{state} until {rfc3339(until_us)[:16].replace('T', ' ')} UTC"
            yield Row(f"account {account}", (account, text, "", "", "", ""))


def _pull_requests(tasks: Sequence[UserTask], now_us: int) -> Iterator[Section]:
    """Yield the section with the open pull requests, if there are any."""
    rows = (
        Row(
            f"pull request {link.url}",
            (
                link.with_advice(
                    f"#{link.number} {waiting_text(link.waiting_for, link.detail)}"
                    f"{' ·' if link.detail else ':'}"
                    f" {task.title} ({link.url})"
                ),
                age(task.change.since or task.task.created_at, now_us),
            ),
            task.task.queue,
            task.task.task_id,
            shown_id=task.change_id,
        )
        for task in tasks
        if (link := task.pull_request) and link.waiting_for
    )
    if shown := list(islice(rows, ROWS_MAX)):
        yield Section(PULL_REQUESTS, ("what", "age"), shown, "")


def _reviews(tasks: Sequence[UserTask]) -> Iterator[Problem]:
    for task in tasks:
        if (link := task.pull_request) and task.facts.awaits_approval:
            yield Problem("review", str(link), "", task.task.queue, task.task.task_id, title=task.title)


def report_lines(found: Report, pull_requests: Container[str]) -> Iterator[Text]:
    """Lay out a report, without the `pull_requests` that need nothing, which have their own table."""
    if found.started_at:
        yield Text(f"The latest run started at {moment(found.started_at)}.")
    rows = [row for row in found.tasks if row.commands or row.needs_you or row.task_id not in pull_requests]
    for line in summary.lines(structs.replace(found, tasks=rows), Advice(), summary.width_of(sys.stdout)):
        yield Text(*line)


def with_title(store: Tessera, problem: Finding, teams: Container[str]) -> Finding:
    """Add the title of the coding task that asks a question."""
    if problem.type in ("question", "review") and problem.task_id and problem.queue in teams:
        return structs.replace(problem, title=read_title(store, problem.task_id))
    return problem
