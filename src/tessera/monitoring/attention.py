"""Find the problems in a store that need a person's attention, for `status`, `top` and the web UI.

`read` collects them: open questions, dead (permanently failed) tasks, stalled or paused queues, unread
results, unresponsive workers, declarations that no running code has, and doubts, which warn that a resumed
task might behave differently. A joined agent is an agent session that is woken for a queue's tasks. A task's
sender is the agent that delegated it.

Alerts have their own rules, because users configure them.
"""

from __future__ import annotations

import re
import shlex
from collections import Counter
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from msgspec import Struct, structs

from tessera import models
from tessera.changes.lookups import coding_queues
from tessera.changes.names import helper_queues
from tessera.changes.problems import Kind, description_in, idle_since, kind_of
from tessera.changes.state import Need, need_of
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, NotFound, ScopeDenied, TesseraError
from tessera.core.grouping import group_by
from tessera.core.limits import PAGE_MAX, SECOND_US
from tessera.core.names import WORKER_RESOURCE_PREFIX
from tessera.core.states import ENDED_STATES
from tessera.core.task_addresses import (
    RECIPIENT,
    SENDER,
    agent_name,
    barred_agent,
    is_reserved,
    recipient_of,
    sender_of,
)
from tessera.core.text.safe_text import shortened
from tessera.core.timestamps import format_duration, instant_us, moment, rfc3339
from tessera.monitoring import declarations, queue_advice
from tessera.monitoring.agent_reasons import AgentReasons, Reason
from tessera.monitoring.triage.agent_list import AgentList

if TYPE_CHECKING:
    from tessera.library import Tessera

SUMMARY_CHARS_MAX: Final = 200
TIMED_PAUSES_MAX: Final = 10  # queues that are checked; each costs a request
UNREAD_SECONDS: Final = 300  # how long a running sender may leave a result unread
OTHER_QUEUES_MAX: Final = 10  # checked besides those that agents have joined; each costs a request


class Problem(Struct, frozen=True):
    """A problem that needs the user's attention, and the command to run for it, as JSON output has it."""

    # question, review, blocked, idle, dead, doubt, stalled, paused, worker, session, agent, mail, unread,
    # killed, key or unused
    type: str
    summary: str
    command: str
    queue: str | None = None
    task_id: str | None = None
    count: int = 1
    title: str | None = None  # of the coding task that asks a question


class Finding(Problem, frozen=True, kw_only=True):
    """A problem, with the details that tables and pages show or act on."""

    subject: str = ""  # the cause, key, queue, worker or session, which identifies the problem over time
    question_id: str = ""  # set if an answer solves it
    what: str = ""  # replaces the summary in a table that has columns for the age and the worker
    since: str | None = None
    worker: str | None = None
    queues: Collection[str] = ()  # of a group of tasks, which may have several

    def as_problem(self) -> Problem:
        """Return the problem without the details."""
        return Problem(*structs.astuple(self)[: len(Problem.__struct_fields__)])


class Report(Struct, frozen=True):
    """A store's problems, and the reports that some of them summarize."""

    problems: list[Finding]
    doubts: models.DoubtGroups
    team: TeamReport

    def of(self, type: str) -> list[Finding]:
        """Return the problems of one type."""
        return [problem for problem in self.problems if problem.type == type]

    @property
    def count(self) -> int:
        """The number of problems, in which each task that has failed, is blocked or has doubts is one."""
        # Doubts are not added up by group, because a task may be in several groups.
        others = (problem for problem in self.problems if problem.type != "doubt")
        return self.doubts.count + sum(
            problem.count if problem.type in ("dead", "blocked") else 1 for problem in others
        )


def read(
    store: Tessera,
    agents: AgentReasons,
    health: models.Health,
    paused: Collection[str],
    *,
    questions: Sequence[models.Question],
    failures: Sequence[models.FailureGroup],
    workers: models.Workers,
    dead_tasks: Iterable[models.FoundTask] = (),
    limit: int | None = None,
) -> Report:
    """Find a store's problems, with a bounded number of requests.

    The caller reads the open `questions`, the `failures` and the `workers`, because it decides how many
    pages it can afford, and which questions its user may answer. `limit` caps what each rule finds, except
    unread results and paused queues. A single failure among `dead_tasks` shows its title and worker.
    """
    now_us = instant_us(health.time)
    queues = {name: each.as_shown() for name, each in health.queues.items()}
    team = read_team(store, agents.listed, health, paused)
    reasons = {
        name: agents.why_waiting(name, has_workers=bool(queue.leased))
        for name, queue in queues.items()
        if queue.oldest_ready_age_seconds is not None and name not in paused
    }
    doubts = store.doubt_groups()
    problems = [
        *islice(_expiring_keys(store), limit),
        *islice(map(_question, _needing(questions, Need.ANSWER, Need.REVIEW)), limit),
        *islice((_idle(each, now_us) for each in _needing(questions, Need.INSPECT)), limit),
        *islice(_blocked(_needing(questions, Need.UNBLOCK)), limit),
        *_failures(failures[:limit], dead_tasks),
        *(advice("unread", each.summary, each.command, count=len(each.tasks)) for each in team.unread),
        *islice(_agent_problems(agents, reasons), limit),
        *map(_stuck, team.stuck[:limit]),
        *islice(_set_up_problems(agents, reasons) if team.stuck else (), limit),
        *islice(_stalled(store, queues, reasons, workers, now_us), limit),
        *islice(_unresponsive(workers, agents), limit),
        *_paused(store, queues, paused, agents.listed),
        *(
            advice("unused", summary, command, queue=queue)
            for summary, command, queue in declarations.mismatches(store)[:limit]
        ),
        *(_doubt(group, doubts.more) for group in doubts.groups[:limit]),
    ]
    return Report(problems, doubts, team)


def advice(type: str, summary: str, command: str, **details: Any) -> Finding:
    """Return a problem whose command is shown in tables too."""
    return Finding(type, summary, command, what=str(Reason(summary, command)), **details)


def short(text: str) -> str:
    """Shorten text for a summary or a table's cell."""
    return shortened(text, SUMMARY_CHARS_MAX)


def age(since: str, now_us: int) -> str:
    """Format the time since `since` in its largest unit."""
    return format_duration((now_us - instant_us(since)) // SECOND_US, units=1)


def answer_command(question: models.Question) -> str:
    """Return the command that answers a question, with a template for the answer."""
    from tessera.changes import acceptance
    from tessera.changes.reviews import questions as review_questions
    from tessera.queue.parking.input_schema import template

    if task_id := review_questions.task_of(question.purpose, question.subject):
        return review_questions.command_for(task_id)
    if task_id := acceptance.task_of(question.purpose, question.subject):
        return acceptance.command_for(task_id)
    schema = None if question.answer_schema is None else json_text(question.answer_schema)
    shape = template(schema)
    answer = shlex.quote(shape)
    remark = ""
    if shape in ("true|false", '"allow"|"refuse"'):
        answer, other = shape.replace('"', "").split("|")
        remark = f"  # or {other}"
    return f"tessera answer {question.question_id} {answer}{remark}"


def timed_pauses(store: Tessera, queue: str, resources: int = 1) -> list[models.InUse]:
    """Return the pauses of a whole queue, of its kinds, and of the first of its resources."""
    try:
        return [each for each in store.limits(queue, limit=resources).used if each.paused_until]
    except TesseraError:  # a workspace's queue has no limits
        return []


def timed_pause(store: Tessera, queue: str) -> str | None:
    """Describe the pause that `tessera limits pause` has put on a whole queue, or return None."""
    queue_pauses = (pause for pause in timed_pauses(store, queue) if not (pause.kind or pause.resource))
    return next((pause_finding(queue, pause).summary for pause in queue_pauses), None)


def paused_queue(queue: str) -> Finding:
    """Describe a queue that is paused until it is resumed."""
    return Finding("paused", f"queue {queue} is paused", f"tessera queues resume {queue}", queue)


def pause_finding(queue: str, pause: models.InUse) -> Finding:
    """Describe a pause, with the command that ends it."""
    # What the pause is limited to, as an option's name and value. Empty if the whole queue is paused.
    scope = ["kind", pause.kind] if pause.kind else ["resource", pause.resource] if pause.resource else []
    text = f"queue {queue} is paused until {moment(pause.paused_until or '')}"
    command = f"tessera limits pause {queue} 0"
    if scope:
        return Finding(
            "paused", f"{text}, for the {' '.join(scope)}", f"{command} --{shlex.join(scope)}", queue
        )
    return Finding("paused", text, command, queue)


def _expiring_keys(store: Tessera) -> Iterator[Finding]:
    for key in store.expiring_keys().keys:
        yield Finding("key", key.summary, "tessera keys expiring", subject=key.key_id)


def _needing(questions: Iterable[models.Question], *needs: Need) -> Iterator[models.Question]:
    return (question for question in questions if need_of(question) in needs)


def _question(question: models.Question) -> Finding:
    type = "review" if need_of(question) is Need.REVIEW else "question"
    return _question_finding(
        question, type, short(question.question), answer_command(question), question_id=question.question_id
    )


def _idle(question: models.Question, now_us: int) -> Finding:
    """Describe an agent that its worker has flagged as idle."""
    text = short(question.question)
    since = rfc3339(idle_since(question))
    summary = f"{text} (for {age(since, now_us)})"
    return _question_finding(
        question,
        "idle",
        summary,
        f"tessera logs {question.task_id}",
        since,
        subject=question.task_id,
        what=text,
    )


def _blocked(questions: Iterable[models.Question]) -> Iterator[Finding]:
    """Group by queue and cause the questions that report a blocked task, such as a failed setup command."""
    # Only these can be overridden by an answer. Other tasks resume once the problem is fixed.
    overridable = (Kind.TARGET_FAILS, Kind.MISSING_WORK, Kind.HIDDEN_CONTENT)
    groups: dict[tuple[str, Kind], list[models.Question]] = {}
    for question in questions:
        if kind := kind_of(question):
            groups.setdefault((question.queue, kind), []).append(question)
    for (_, kind), (first, *others) in groups.items():
        first_line, message = description_in(first.question)
        tasks = f"{len(others) + 1} tasks" if others else first_line
        yield _question_finding(
            first,
            "blocked",
            short(f"{tasks}: {message}" if tasks else message),
            f"tessera answer {first.question_id}",
            count=len(others) + 1,
            subject=kind,
            question_id=first.question_id if kind in overridable else "",
        )


def _question_finding(
    question: models.Question, type: str, summary: str, command: str, since: str = "", **details: Any
) -> Finding:
    asker = agent_name(question.asked_by, question.task_id, question.queue)
    details |= {"since": since or question.asked_at, "worker": asker}
    return Finding(type, summary, command, question.queue, question.task_id, **details)


def _failures(
    groups: Iterable[models.FailureGroup], dead_tasks: Iterable[models.FoundTask]
) -> Iterator[Finding]:
    """Describe each group of dead tasks with a similar error."""
    tasks = {task.task_id: task for task in dead_tasks}
    for group in groups:
        task_id = group.last_task_id
        cause = group.cause if group.count > 1 else ""
        task = None if cause else tasks.get(task_id)
        name = f"{group.count} tasks" if cause else (task.title or task.kind) if task else task_id
        yield Finding(
            "dead",
            short(f"{name}: {group.error}"),
            f"tessera retry --cause {cause}" if cause else f"tessera retry {task_id}",
            _only_queue(group.queues),
            task_id,
            group.count,
            subject=cause or task_id,
            since=group.last_at,
            worker=agent_name(task.worker, task.task_id, task.queue) if task else None,
            queues=group.queues,
        )


def _doubt(group: models.DoubtGroup, has_more: bool) -> Finding:
    tasks = f"{group.count:,}{'+' if has_more else ''} task{'' if group.count == 1 else 's'}"
    first_sentence = re.split(r"(?<=\D)\. ", group.text)[0]
    return Finding(
        "doubt",
        short(f"{tasks} of {group.kind}: {first_sentence}"),
        f"tessera tasks doubts --cause {group.cause}",
        _only_queue(group.queues),
        group.task_id,
        group.count,
        subject=group.cause,
        since=group.last_at,
        queues=group.queues,
    )


def _only_queue(queues: Collection[str]) -> str | None:
    return next(iter(queues)) if len(queues) == 1 else None


def _agent_problems(agents: AgentReasons, reasons: Mapping[str, Reason | None]) -> Iterator[Finding]:
    """Yield the joined agents that need the user, and the queues that need the user for another reason."""
    agent_reasons = list(filter(None, map(agents.problem_of, agents.listed.running)))
    yield from (
        advice("agent", problem.text, problem.command) for problem in agent_reasons if problem.needs_user
    )
    for queue, reason in reasons.items():
        if reason and reason.needs_user and reason not in agent_reasons:
            yield advice("stalled", reason.text, reason.command, queue=queue, subject=queue)


def _set_up_problems(agents: AgentReasons, reasons: Mapping[str, Reason | None]) -> Iterator[Finding]:
    """Yield what keeps agents from joining, unless it is already the reason why a queue waits."""
    reported_commands = {reason.command for reason in reasons.values() if reason}
    problems = (problem for problem in agents.set_up_problems() if problem.command not in reported_commands)
    return (advice("agent", problem.text, problem.command) for problem in problems)


def _stuck(waiting: Waiting) -> Finding:
    command = f"tessera tasks list --state queued --label {shlex.quote(waiting.label)}"
    return advice("stalled", waiting.summary, command, queue=waiting.queue, count=waiting.tasks)


def _stalled(
    store: Tessera,
    queues: Mapping[str, models.QueueHealth],
    reasons: Mapping[str, Reason | None],
    workers: models.Workers,
    now_us: int,
) -> Iterator[Finding]:
    """Yield the tasks that no worker has a handler for, and the stalled queues not explained in `reasons`."""
    has_workers = any((workers.alive or {}).values())
    for name, queue in queues.items():
        expects_worker = has_workers and name in reasons and not reasons[name]
        unknown_kinds = queue_advice.unknown_kinds(store, name) if expects_worker else {}
        for kind, count in unknown_kinds.items():
            text = f"{count} queued, but {queue_advice.describe_unknown([kind])}"
            command = f"tessera tasks list --queue {name} --kind {kind} --state queued"
            yield advice("stalled", text, command, queue=name, subject=name, count=count)
        if queue.stalled and not (unknown_kinds or reasons.get(name)):
            text = f"{queue.ready} queued, but no worker is claiming"
            since = rfc3339(now_us - round((queue.oldest_ready_age_seconds or 0) * SECOND_US))
            arguments = f"{name} --worker NAME -- COMMAND"
            command = f"tessera work {'MODULE:APP' if queue_advice.has_app(store, name) else arguments}"
            command = "tessera up" if _is_teams(store, name) else command
            summary = f"{text} (for {age(since, now_us)})"
            yield Finding("stalled", summary, command, name, subject=name, what=text, since=since)


def _unresponsive(workers: models.Workers, agents: AgentReasons) -> Iterator[Finding]:
    """Yield the agents that exited with a task, and the workers not heard from since a lease expired.

    For a worker, the finding's `count` is its number of expired leases.
    """
    alive = (workers.alive or {}) | {agent.name: True for agent in agents.listed.running}
    for view in workers.workers:
        if view.tasks and agents.listed.has_exited(view.worker):
            title = short(view.tasks[0].title or view.tasks[0].kind)
            text = f'{view.worker} has exited with "{title}", which is retried unless you resume that agent'
            yield advice("agent", text, "")
        if view.lapsed_at and not (view.tasks or view.has_recovered or alive.get(view.worker)):
            yield Finding(
                "worker",
                f"{view.worker} stopped responding",
                "tessera workers",
                count=view.lapses,
                subject=view.worker,
                what="stopped responding",
                since=view.lapsed_at,
                worker=view.worker,
            )


def _paused(
    store: Tessera, queues: Mapping[str, models.QueueHealth], paused: Collection[str], agents: AgentList
) -> Iterator[Finding]:
    """Yield the paused queues, and the timed pauses of workers, idle queues and agents' queues."""
    yield from map(paused_queue, sorted(paused))
    agent_queues = {queue for each in agents.known for queue in each.queues}
    workers_by_resource = {WORKER_RESOURCE_PREFIX + each.name: each for each in agents.workers}
    worker_queues = {queue for each in agents.workers for queue in each.queues}
    waiting = [
        name for name, each in queues.items() if each.ready and (name in worker_queues or not each.leased)
    ]
    waiting.sort(key=lambda name: queues[name].leased)
    checked = [*sorted(agent_queues & queues.keys())[:TIMED_PAUSES_MAX], *waiting[:TIMED_PAUSES_MAX]]
    for name in dict.fromkeys(checked):
        for pause in timed_pauses(
            store, name, resources=PAGE_MAX if name in agent_queues | worker_queues else 1
        ):
            if worker := workers_by_resource.get(pause.resource or ""):
                text = f"{worker.name} waits for its provider, until {moment(pause.paused_until or '')}"
                yield Finding("paused", text, pause_finding(name, pause).command, name)
            elif (pause.resource or "").startswith(WORKER_RESOURCE_PREFIX):
                continue  # that worker has exited
            elif name in agent_queues or not (pause.kind or pause.resource or queues[name].leased):
                yield pause_finding(name, pause)


class Waiting(NamedTuple):
    """Queued tasks for one recipient. `label` selects them, and `absence` says why no agent takes them."""

    queue: str
    recipient: str
    tasks: int
    label: str
    absence: str | None

    @property
    def summary(self) -> str:
        """A sentence for people."""
        subject = "1 task waits" if self.tasks == 1 else f"{self.tasks:,} tasks wait"
        return f"{subject} for {self.recipient}" + (f": {self.absence}" if self.absence else "")


class Unread(NamedTuple):
    """Ended tasks that a sender should have read, and the command that prints them."""

    summary: str
    command: str
    tasks: list[models.SentTask]


class TeamReport(NamedTuple):
    """The tasks that wait for an agent, and the results that wait for their senders."""

    waiting: list[Waiting]
    unread: list[Unread]

    @property
    def stuck(self) -> list[Waiting]:
        """The tasks that no running agent takes."""
        return [each for each in self.waiting if each.absence]


def read_team(store: Tessera, agents: AgentList, health: models.Health, paused: Container[str]) -> TeamReport:
    """Examine a store. The report is empty for a key that may not list delegated tasks."""
    report = TeamReport(waiting=[], unread=[])
    try:
        sent = store.sent_tasks(limit=PAGE_MAX)
    except (Forbidden, ScopeDenied):
        return report
    queued = {
        name: each for name, each in health.queues.items() if each.as_shown().ready and name not in paused
    }
    for queue in _likely_queues(queued, agents):
        with suppress(NotFound, Forbidden):  # the key cannot access it
            counts = store.backlog(queue, by_recipient=True).recipients or {}
            if any(map(is_reserved, counts)) and _is_teams(store, queue):  # its supervisor reports on these
                counts = {
                    recipient: count for recipient, count in counts.items() if not is_reserved(recipient)
                }
            report.waiting.extend(_waiting(queue, counts, sent.tasks, agents))
    report.unread.extend(_unread(sent.tasks, agents, instant_us(health.time)))
    if sent.next is not None:
        summary = f"only the oldest {PAGE_MAX:,} delegated tasks were checked for unread results"
        report.unread.append(Unread(summary, "tessera tasks unread", []))
    return report


def _is_teams(store: Tessera, queue: str) -> bool:
    teams = coding_queues(store)
    return queue in {*teams, *helper_queues(teams)}


def _likely_queues(queued: Mapping[str, models.QueueHealth], agents: AgentList) -> list[str]:
    """Choose where to look for tasks with a recipient: the queues that agents joined, and a few others."""
    joined = {queue for agent in agents.known for queue in agent.queues}
    others = [name for name in queued if name not in joined]
    others.sort(key=lambda name: queued[name].oldest_ready_age_seconds is not None)
    return [*sorted(joined & queued.keys()), *others[:OTHER_QUEUES_MAX]]


def _waiting(
    queue: str, counts: Mapping[str, int], sent: list[models.SentTask], agents: AgentList
) -> Iterator[Waiting]:
    """Yield the queued tasks of each recipient, and separately those that only their sender could take.

    `counts` has the number of queued tasks by recipient. An agent may not claim a task that it has sent.
    """
    remaining = Counter(counts)
    ready = (task for task in sent if (task.queue, task.state, task.wait_reason) == (queue, "ready", None))
    routes = Counter(
        (barred_agent(task.labels, task.sender), sender_of(task.labels), recipient_of(task.labels))
        for task in ready
    )
    for (barred_sender, original_sender, recipient), count in routes.items():
        absence = agents.absence(queue, recipient, barred_sender)
        if absence and not agents.absence(queue, recipient):
            yield Waiting(
                queue, f"an agent other than {barred_sender}", count, f"{SENDER}={original_sender}", absence
            )
            remaining[recipient or ""] -= count
    for recipient, count in remaining.items():
        if count > 0:
            yield Waiting(
                queue, recipient, count, f"{RECIPIENT}={recipient}", agents.absence(queue, recipient)
            )


def _unread(sent: list[models.SentTask], agents: AgentList, now_us: int) -> Iterator[Unread]:
    running = {agent.name for agent in agents.running}
    expecting = {task.sender for task in sent if task.state == "leased"}  # they are woken when all have ended
    ended = group_by((task for task in sent if task.state in ENDED_STATES), lambda task: task.sender)
    for sender, tasks in ended.items():
        is_recent = any(now_us - instant_us(task.since) < UNREAD_SECONDS * SECOND_US for task in tasks)
        if sender in running and (is_recent or sender in expecting):
            continue
        subject = sender if sender in running else f"{sender} is not running, and"
        results = "1 result" if len(tasks) == 1 else f"{len(tasks):,} results"
        command = shlex.join(["tessera", "tasks", "unread", "--from", sender])
        yield Unread(f"{subject} has not read {results}", command, tasks)
