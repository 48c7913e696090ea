"""What has begun and what is over since the last look at a store."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.alerts.details import (
    Dead,
    Details,
    Stalled,
    asked,
    dead_subject,
    details_of,
    question_subject,
    stalled_subject,
    with_deaths,
)
from tessera.alerts.due_messages import Messages, due_by_channel
from tessera.alerts.rows import (
    AlertMessageRow,
    AlertRow,
    HandledAlertTask,
    QuestionOver,
    QueueInLog,
    TaskDied,
)
from tessera.alerts.rules_file import DEAD, QUESTION, STALLED, Rules
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.limits import ALERT_CHARS_MAX, ALERT_LOG_LINES, ALERTS_PER_LOOK, SECOND_US
from tessera.core.names import EVENT_NUMBER
from tessera.core.states import ENDED, STATES
from tessera.limits import stalled
from tessera.lineage.lineages import Lineages
from tessera.queue.dashboard_queries import first_line_at
from tessera.queue.rows import HealthRow
from tessera.storage.port import Transaction
from tessera.triage.causes import cause_of

# What shows that dead tasks may need nobody any more.
_SETTLED: Final = frozenset({EVENT_NUMBER["requeued"], EVENT_NUMBER["dismissed"]})
_LOOKED_FOR: Final = json_text(sorted({*stalled.ACTIVITY, *_SETTLED}))
_START_US: Final = (
    60 * SECOND_US
)  # after a start, workers have so long to come back before a queue stands still


class Member(Struct, frozen=True):
    """A task that an alert is about."""

    alert_id: str
    serial: int


class Change(Struct, frozen=True):
    """An alert that begins (`alert_id` is None) or has more to say, with the tasks that come to it."""

    alert_id: str | None
    subject: str
    about: str
    details: Details
    members: list[int] = []  # their serials


class Known(Struct, frozen=True):
    """What the node that tells remembers from its look before."""

    place: int | None = None  # up to where it has read the log; None: it begins
    served: Mapping[str, int] = {}  # when somebody last claimed from a queue
    since: int = 0  # when it began
    has_more: bool = False  # whether it has found as many questions as one look tells of


class Found(Struct, frozen=True):
    """What a look has found: also about which alerts each channel is to be sent something, and what each was
    sent so far.
    """

    now: int
    changes: list[Change]
    over: dict[str, str]  # how an alert ended, by its id
    place: int
    is_far: bool  # whether that place is worth keeping, though nothing else is new
    known: Known
    due: dict[str, list[AlertRow]]
    messages: Messages


def detect(tx: Transaction, runtime: Runtime, rules: Rules, known: Known, stillness: bool) -> Found:
    """Look what people are to be told of, and what is over. With `stillness`, also at which queues stand
    still. Of what lies before the first look ever at a store only what still waits is told, no death.
    """
    kept = tx.one("alerts_place")
    before = known.place
    if before is None:
        before = tx.one("last_seq").value or 0 if kept is None else kept.value
        since = tx.now
        served = _served_lately(tx, rules, before)
    else:
        since, served = known.since, dict(known.served)
    place = tx.one("log_reaches", after=before, limit=ALERT_LOG_LINES).value or before
    alerts: list[AlertRow] = tx.all("alerts_open")
    changes: list[Change] = []
    over: dict[str, str] = {}
    if known.place is None or place > before or known.has_more:
        changes += _questions(tx, rules)
        changes += _deaths(tx, rules, alerts, before, place)
        over |= _questions_over(tx)
        happened: list[QueueInLog] = tx.all("queues_in_log", after=before, until=place, types=_LOOKED_FOR)
        served |= _served(happened)
        if known.place is None or any(one.type in _SETTLED for one in happened):
            over |= _dead_over(tx, alerts, changes)
    has_more = len([change for change in changes if change.about == QUESTION]) == ALERTS_PER_LOOK
    if stillness:
        _stillness(tx, rules, alerts, served, since, changes, over)
    rows: list[AlertMessageRow] = tx.all("alert_messages_going_on")
    messages = {(row.alert_id, row.channel): row for row in rows}
    return Found(
        now=tx.now,
        changes=changes,
        over=over,
        place=place,
        is_far=kept is None or place - kept.value >= ALERT_LOG_LINES,
        known=Known(place, served, since, has_more),
        due=due_by_channel(rules, [*alerts, *tx.all("alerts_ending")], messages, tx.now),
        messages=messages,
    )


def _questions(tx: Transaction, rules: Rules) -> list[Change]:
    queues = [queue.queue for queue in tx.all("all_queues") if rules.covers(QUESTION, queue.name)]
    if not queues:
        return []
    found = tx.all(
        "questions_to_tell", queues=json_text(queues), chars=ALERT_CHARS_MAX + 1, limit=ALERTS_PER_LOOK
    )
    return [Change(None, question_subject(row), QUESTION, asked(row), [row.serial]) for row in found]


def _questions_over(tx: Transaction) -> dict[str, str]:
    rows: list[QuestionOver] = tx.all("questions_over")
    return {row.alert_id: _outcome(row) for row in rows}


def _outcome(row: QuestionOver) -> str:
    if row.answered_at is not None:
        return f"answered by {row.answered_by or 'the owner of the store'}"
    return f"the task is {STATES[row.state]}" if row.state in ENDED else "not answered in time"


def _deaths(tx: Transaction, rules: Rules, alerts: list[AlertRow], after: int, until: int) -> list[Change]:
    """Tasks that died, gathered by cause: with those that people were told of and that are still there."""
    dead_lettered = EVENT_NUMBER["dead_lettered"]
    rows: list[TaskDied] = tx.all("tasks_died", after=after, until=until, dead_lettered=dead_lettered)
    by_cause: defaultdict[str, list[TaskDied]] = defaultdict(list)
    for row in rows:
        if rules.covers(DEAD, row.queue):
            by_cause[cause_of(row.error)].append(row)
    known = {alert.subject: alert for alert in alerts}
    changes = []
    for cause, died in by_cause.items():
        subject = dead_subject(cause)
        alert = known.get(subject)
        before = None if alert is None else details_of(alert)
        assert before is None or isinstance(before, Dead)
        details, serials = with_deaths(before, cause, died), [row.serial for row in died]
        changes.append(Change(None if alert is None else alert.alert_id, subject, DEAD, details, serials))
    return changes


def _dead_over(tx: Transaction, alerts: list[AlertRow], changes: list[Change]) -> dict[str, str]:
    """Alerts whose tasks were all requeued or dismissed. Where some were, that is a change."""
    by_id = {alert.alert_id: alert for alert in alerts if alert.about == DEAD}
    rows: list[HandledAlertTask] = tx.all("handled_alert_tasks") if by_id else []
    lineages = Lineages(tx, (row.serial for row in rows))
    resolved: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for row in rows:
        if lineages.successor(row.serial):  # not if the requeue was undone
            resolved[row.alert_id]["requeued"] += 1
        elif row.cancel_reason is not None:
            resolved[row.alert_id]["dismissed"] += 1
    grown = {change.alert_id: index for index, change in enumerate(changes)}
    over = {}
    for alert_id, alert in by_id.items():
        index, ways = grown.get(alert_id), resolved[alert_id]
        details = details_of(alert) if index is None else changes[index].details
        assert isinstance(details, Dead)
        updated = replace(details, requeued=ways.total())
        if index is not None:
            changes[index] = replace(changes[index], details=updated)
        elif updated.requeued == updated.died:
            over[alert_id] = " or ".join(sorted(ways, reverse=True))
        elif updated != details:
            changes.append(Change(alert_id, alert.subject, DEAD, updated))
    return over


def _served_lately(tx: Transaction, rules: Rules, place: int) -> dict[str, int]:
    """When somebody last claimed from each queue, as far back as a rule wants to know."""
    back = max((rule.after_us for rule in rules.rules if rule.about == STALLED), default=0)
    if not back:
        return {}
    first = first_line_at(tx, tx.now - back, place)
    return _served(tx.all("queues_in_log", after=first - 1, until=place, types=_LOOKED_FOR))


def _served(happened: list[QueueInLog]) -> dict[str, int]:
    """When somebody last claimed from each queue, or let it go on."""
    served = (one for one in happened if one.type in stalled.ACTIVITY)
    return {one.queue: one.at for one in sorted(served, key=lambda one: one.at)}


def _stillness(
    tx: Transaction,
    rules: Rules,
    alerts: list[AlertRow],
    served: Mapping[str, int],
    since: int,
    changes: list[Change],
    over: dict[str, str],
) -> None:
    """Queues with ready tasks from which nobody claims: which begin to stand still, and which go on."""
    queues = {queue.name: queue for queue in tx.all("all_queues")}
    known = {alert.subject: alert for alert in alerts if alert.about == STALLED}
    health: list[HealthRow] = tx.all("health", now=tx.now)
    for row in health:
        alert = known.get(stalled_subject(row.name))
        if alert is not None and served.get(row.name, 0) > alert.opened_at:
            over[alert.alert_id] = "claimed from again"
            continue
        queue = queues.get(row.name)
        if queue is None or (idle_since := stalled.idle_since(tx, queue, row)) is None:
            if alert is not None:
                why = "no task can be claimed now" if row.ready else "nothing is ready any more"
                over[alert.alert_id] = "paused" if queue is not None and queue.paused else why
            continue
        if alert is not None:
            continue
        still = max(idle_since, served.get(row.name, 0))
        after = min((one.after_us for one in rules.rules if one.covers(STALLED, row.name)), default=None)
        if after is None or tx.now - still < after or tx.now - since < min(after, _START_US):
            continue
        last = tx.one("alert_last_opened", subject=stalled_subject(row.name)).value
        if last is None or last < still:  # else it was dismissed, and the queue stands still since
            details = Stalled(row.name, row.ready, row.leased, still)
            changes.append(Change(None, stalled_subject(row.name), STALLED, details))
