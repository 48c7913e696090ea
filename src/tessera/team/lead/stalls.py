"""Decide when delegated tasks need their sender: for a result, a question or a stall.

A task is *stalled* if it makes no progress. `is_started` is true if Tessera starts an agent for the task;
what holds such a task back is an *obstacle*. Other tasks go to running agents or workers, and what holds them
back is *trouble*. A task has a `route` while the merge worker has it.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Container, Iterator, Sequence
from functools import cache
from pathlib import Path
from typing import Final

from tessera.core.grouping import group_by
from tessera.core.limits import SECOND_US
from tessera.core.names import TEAM_QUEUE
from tessera.core.purposes import INTERRUPTED_AT
from tessera.core.states import ENDED_STATES
from tessera.core.task_addresses import ORIGIN, barred_agent, origin_of, recipient_of
from tessera.core.text_tasks import DEFAULT_KIND
from tessera.core.timestamps import instant_us
from tessera.models import SentTask
from tessera.monitoring.attention import Finding, pause_finding, paused_queue, timed_pauses
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.lead.new_tasks import is_started
from tessera.team.lead.reports import Reports
from tessera.team.setup.set_up_record import missing_tools
from tessera.team.started.records import relay

NOT_STARTED: Final = "has not started, while you hold the task that needs it"
STALLED_SECONDS: Final = 600
RESTART_SECONDS: Final = 120  # for which a missing recipient may just be restarting
VIEW_SECONDS: Final = 3  # for which the agents and pauses are not read again
EXITED_SECONDS: Final = 8  # in which a conversation may move to another process
TROUBLE_SECONDS: Final = 30  # in which a user who is present answers a dialog
REPEAT_FACTOR: Final = 4  # by which a cause must last longer each time, as each report costs model requests
_DIGITS: Final = re.compile(r"\d")
_EXITED: Final = (
    "That agent has exited. The task is retried when its lease expires, unless the user resumes it."
)
_REASSIGN: Final = (
    "If another agent can do it, cancel any tasks that run after it, then this one, and delegate them again. "
    "Otherwise tell the user."
)
_PASSED_OVER: Final = "No worker has taken it, although one runs. That worker may accept only other tasks."
_NO_LANDER: Final = (
    "Its work waits for a merge queue, and none seems to run. Ask the user to run `tessera up`."
)


def by_waiter(sent: Sequence[SentTask], held: Collection[str]) -> dict[str | None, list[SentTask]]:
    """Group tasks by the id of the held task that waits for them. None stands for the conversation."""
    waiters = {origin_of(task_id): task_id for task_id in held}
    return group_by(sent, lambda task: waiters.get(task.labels.get(ORIGIN, "")))


def wake_reasons(
    sent: Sequence[SentTask],
    held: Collection[str],
    stranded: Container[str],
    changes: Container[str],
    now_us: int,
    rejected: Container[str] = (),
) -> dict[str, str]:
    """Return why the sender is needed, by task or question.

    No agent works on the `stranded` tasks. The `changes` are reported together, and so are the other tasks.
    """
    batches = group_by(sent, lambda task: task.task_id in changes).values()
    groups = (group for batch in batches for group in by_waiter(batch, held).items())
    stalled = {stall_of(task.task_id): _stall_reason(task) for task in sent if task.task_id in stranded}
    reasons = dict(
        reason for waiter, group in groups for reason in _group_reasons(group, waiter, stranded, now_us)
    )
    return stalled | reasons | {task.task_id: "one was rejected" for task in sent if task.task_id in rejected}


def _is_late(task: SentTask, now_us: int) -> bool:
    """Return True if a task has been queued for so long that a missing recipient is worth a wake."""
    return task.state == "ready" and now_us - instant_us(task.since) >= RESTART_SECONDS * SECOND_US


def stall_of(task_id: str) -> str:
    """Return the key under which `wake_reasons` reports that a task makes no progress."""
    return f"stalled {task_id}"


def _stall_reason(task: SentTask) -> str:
    is_held = task.state != "ready" and task.queue != TEAM_QUEUE
    return "an agent has stopped working on one" if is_held else "no agent takes one"


def _is_stuck(task: SentTask, stranded: Container[str]) -> bool:
    """Return True if a task's agent waits for help, which must not hold back the others' results."""
    if task.queue == TEAM_QUEUE:
        return bool(task.question_id or task.task_id in stranded)
    return task.state != "ready" and task.task_id in stranded


def _group_reasons(
    group: list[SentTask], waiter: str | None, stranded: Container[str], now_us: int
) -> Iterator[tuple[str, str]]:
    is_complete = all(task.state in ENDED_STATES or _is_stuck(task, stranded) for task in group)
    is_stalled = _is_group_stalled(group, now_us)
    for task in group:
        if task.state in ("dead", "cancelled"):
            yield task.task_id, "one failed" if task.state == "dead" else "one was cancelled"
        elif task.state == "done":
            if is_complete or is_stalled:  # an absent recipient must not hold back the others' results
                yield task.task_id, "results are ready"
        elif task.question_id:
            yield task.question_id, "one has a question"
        elif waiter and is_stalled and task.state == "ready":  # the held task may fill its concurrency limit
            yield stall_of(task.task_id), NOT_STARTED


def _is_group_stalled(group: list[SentTask], now_us: int) -> bool:
    if any(task.state == "leased" or task.wait_reason == "children" for task in group):
        return False
    return now_us - max(instant_us(task.since) for task in group) >= STALLED_SECONDS * SECOND_US


class Stalls:
    """The stalls of one sender's tasks. The methods block.

    Attributes:
        task_ids: The tasks that were stalled at the last `refresh`.
    """

    def __init__(self, session: JoinedSession) -> None:
        self._session = session
        self._causes: dict[str, str] = {}  # by task: its last obstacle, or else its queue and any trouble
        self._since_us: dict[str, int] = {}  # by task: when its cause was first seen
        self._reports = Counter[tuple[str, str]]()  # by task and cause
        self._now_us = 0  # of the last `refresh`
        self._view_key: object = None
        self._is_interruption = cache(lambda asked: INTERRUPTED_AT in session.store().question(asked).subject)
        self.forget()
        self.task_ids: set[str] = set()

    def forget(self) -> None:
        """Read the agents and the pauses again when they are next needed."""
        self._agents = cache(self._session.roster.agents)
        self._pause = cache(self._read_pause)
        self._situation = cache(self._session.starter.situation)

    def refresh(self, tasks: Collection[SentTask], seen: set[str], now_us: int) -> None:
        """Keep the supervisor running, and find the stalls. Remove those with a new cause from `seen`."""
        self._now_us = now_us
        view_key = now_us // (VIEW_SECONDS * SECOND_US), {(task.task_id, task.worker) for task in tasks}
        if view_key != self._view_key:
            self.forget()
        self._view_key = view_key
        has_work = any(is_started(task) and task.state in ("ready", "leased") for task in tasks)
        if has_work:
            self._session.starter.keep_running()
        self._situation.cache_clear()
        for task in tasks:
            self._follow(task, seen)
        # A stall that holds back no other result counts even once it is reported.
        relevant = [
            sent
            for sent in tasks
            if is_started(sent) or sent.state != "ready" or stall_of(sent.task_id) not in seen
        ]
        self.task_ids = {task.task_id for task in relevant if self._is_stalled(task)}

    def explain(self, task: SentTask) -> str:
        """Return why a task makes no progress and what to do, or "" if nothing is known to be wrong."""
        if is_started(task):
            obstacle = self._obstacle(task)
            what = "Its review or merge cannot" if task.route else "No agent can"
            verb = "start" if task.state == "ready" else "continue"
            return obstacle and f"{what} {verb}. Tell the user, and run no command for them: {obstacle}"
        if task.route:
            if not self._is_stalled(task):
                return ""
            return f"{_NO_LANDER} It was {Reports(self._session).unlanded_result(task.task_id)}"
        if task.state == "leased":
            return self._trouble(task)
        if task.state == "ready" and (trouble := self._trouble(task)):
            set_up = missing_tools(Path(self._session.member.directory), recipient_of(task.labels))
            return f"The task waits, because {trouble}{set_up}"
        return f"{_PASSED_OVER} {_REASSIGN}" if task.state == "ready" and self._is_stalled(task) else ""

    def withdraw_advice(self) -> bool:
        """Withdraw the advice that an incomplete update of the checkout replaces. Return True if any was."""
        situation = self._session.starter.situation()
        return situation is not None and situation.withdraw_advice(self._session.store())

    def remarks(self) -> list[str]:
        """Return what the user must know about the repository, whichever tasks there are."""
        situation = self._situation()
        if situation is None:
            return []
        return [
            *([situation.checkout.reason] if situation.checkout else []),
            *filter(None, [situation.notice]),
        ]

    def _follow(self, task: SentTask, seen: set[str]) -> None:
        """Record why a task is held up. A new cause removes its stall from `seen`, to report it again.

        Digits are ignored, so that a rising count in the text is not a new cause.
        """
        stall = stall_of(task.task_id)
        cause = (
            self._obstacle(task) if is_started(task) else task.queue + _DIGITS.sub("", self._trouble(task))
        )
        if task.question_id and self._is_interruption(task.question_id):
            cause = task.question_id
            seen.add(task.question_id)  # the user may only be correcting the agent
        previous_cause = self._causes.get(task.task_id, cause)
        if cause and cause != previous_cause and stall in seen:
            seen.remove(stall)
            self._reports[task.task_id, previous_cause] += 1
        if cause != self._causes.get(task.task_id):
            self._since_us[task.task_id] = self._now_us
        if cause or task.state == "leased":
            self._causes[task.task_id] = cause

    def _obstacle(self, task: SentTask) -> str:
        situation = None if task.state in ENDED_STATES else self._situation()
        if stall := situation and situation.of(task):
            return f"{stall.reason} {relay(stall.question_id)}" if stall.question_id else stall.reason
        pause = self._pause(task.queue) if task.state == "ready" else None
        return f"{pause.summary}. To end that, run `{pause.command}`." if pause else ""

    def _trouble(self, task: SentTask) -> str:
        """Return what the user's `status` says about the agents of a task that is not for a started one."""
        if task.state in ENDED_STATES or task.route:
            return ""
        agents = self._agents()
        if task.state != "leased":
            if pause := self._pause(task.queue):
                return f"{pause.summary}. Tell the user, who can end that with: {pause.command}"
            absence = agents.absence(*_route(task))
            return f"{absence}. {_REASSIGN}" if absence else ""
        if agents.has_exited(task.worker):
            return _EXITED
        holders = (agent for agent in agents.running if agent.name == task.worker and agent.takes_tasks)
        stopped = next((agent for agent in holders if agent.problem and agent.state != "busy"), None)
        return f"{stopped.name} {agents.remark(stopped)}. Tell the user." if stopped else ""

    def _read_pause(self, queue: str) -> Finding | None:
        store = self._session.store()
        if any(each.paused for each in store.queues() if each.name == queue):
            return paused_queue(queue)
        pauses = timed_pauses(store, queue)
        relevant = (each for each in pauses if not each.resource and each.kind in (None, DEFAULT_KIND))
        return next((pause_finding(queue, each) for each in relevant), None)

    def _is_stalled(self, task: SentTask) -> bool:
        if is_started(task):
            return task.state != "waiting" and bool(self._obstacle(task))
        if task.question_id and self._is_interruption(task.question_id):
            return not any(
                agent.name == task.worker and agent.state == "busy" for agent in self._agents().running
            )
        is_late = _is_late(task, self._now_us)
        if task.route:
            has_lander = any(task.route in each.addresses for each in self._agents().workers)
            return is_late and not (task.question_id or has_lander)
        if task.state not in ("ready", "leased"):
            return False
        takers = self._agents().takers(*_route(task))
        if trouble := self._trouble(task):
            seconds = EXITED_SECONDS if trouble == _EXITED else TROUBLE_SECONDS
            seconds *= REPEAT_FACTOR ** self._reports[task.task_id, self._causes.get(task.task_id, "")]
            has_lasted = self._now_us - self._since_us.get(task.task_id, self._now_us) >= seconds * SECOND_US
            return has_lasted and (task.state == "leased" or is_late or bool(takers))
        if is_late and not takers:  # a worker runs, but its kinds and effects are unknown
            return not self._session.store().backlog(task.queue).leased
        return False


def _route(task: SentTask) -> tuple[str, str | None, str | None]:
    """Return a task's queue, its recipient, and the agent that may not claim it."""
    return task.queue, recipient_of(task.labels), barred_agent(task.labels, task.sender)
