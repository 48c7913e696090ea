"""Poll the store for alerts to open, update or close, and for the messages that are due.

Each poll reads the store's event log from where the last one stopped. That position is called its `place`. An
alert is about an unanswered question, dead (permanently failed) tasks with one cause, a stalled queue or an
expiring API key. A task's `serial` is its row id.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from functools import cache, partial
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.access import key_expiry
from tessera.core.canonical_json import json_text
from tessera.core.grouping import group_by
from tessera.core.limits import ALERT_CHARS_MAX, SECOND_US
from tessera.core.names import EVENT_NUMBER
from tessera.core.redaction import MARGIN_CHARS
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED, STATE_WORDS
from tessera.core.timestamps import instant_us
from tessera.monitoring.alerts import details
from tessera.monitoring.alerts.details import (
    Dead,
    Details,
    KeyExpiry,
    Stalled,
    dead_subject,
    details_of,
    question_details,
    question_subject,
    quoting_survivor,
    stalled_subject,
    with_deaths,
)
from tessera.monitoring.alerts.rows import (
    AlertMessageRow,
    AlertRow,
    ClosedQuestion,
    HandledAlertTask,
    QueueActivity,
    TaskDied,
)
from tessera.monitoring.alerts.rules_file import DEAD, KEY, QUESTION, STALLED, Rule, Rules
from tessera.monitoring.triage.filters import causes_of
from tessera.queue.lifecycle.handover import titled_inputs
from tessera.queue.limits import waiting
from tessera.queue.rows import HealthRow
from tessera.queue.state.event_log import first_event_at
from tessera.queue.state.lineages import Lineages
from tessera.storage.port import Transaction

ALERTS_PER_CHECK: Final = 1_000  # questions turned into alerts per check; the rest follow in later checks
ALERT_EVENTS_PER_CHECK: Final = 20_000  # event log entries scanned per check
# Events that may resolve an alert about tasks.
_RESOLVING_EVENTS: Final = frozenset(EVENT_NUMBER[name] for name in ("requeued", "dismissed", "removed"))
_WATCHED_EVENTS: Final = json_text(sorted({*waiting.ACTIVITY, *_RESOLVING_EVENTS}))
# After start-up, give workers this long to reconnect before reporting a stalled queue.
_GRACE_US: Final = 60 * SECOND_US
_KEY_CHECK_US: Final = 60 * SECOND_US
_WITHDRAWN: Final = "no longer needed"  # such a question gets a new alert if it is reopened
Messages = Mapping[tuple[str, str], AlertMessageRow]  # delivery state by (alert id, channel)


class AlertTask(Struct, frozen=True):
    """A link between an alert and one of its tasks."""

    alert_id: str
    serial: int


class AlertChange(Struct, frozen=True):
    """A new alert (`alert_id` is None) or an update to an open one."""

    alert_id: str | None
    subject: str
    about: str
    details: Details
    members: list[int] = []  # serials of the tasks to link to the alert


class DetectorState(Struct, frozen=True):
    """What the alert detector remembers from one poll of the store to the next."""

    place: int | None = None  # the last event read, or None before the first poll
    last_activity: Mapping[str, int] = {}  # time of the latest activity in each queue
    since: int = 0  # time of the first poll
    has_more: bool = False  # True if the last poll reached its limit of new questions
    next_key_check: int = 0


class PollResult(Struct, frozen=True):
    """The result of one poll: which alerts to open, update or close, and what each channel should send."""

    now: int
    changes: list[AlertChange]
    closed: dict[str, str]  # outcomes of the alerts to close, by id
    place: int
    should_save_place: bool  # True if `place` should be saved even if nothing else changed
    known: DetectorState
    due: dict[str, list[AlertRow]]
    messages: Messages


def detect(
    tx: Transaction, runtime: Runtime, rules: Rules, known: DetectorState, check_stalled: bool
) -> PollResult:
    """Find the alerts to open, update and close, and the notifications that are due to be sent.

    Stalled queues are only checked if `check_stalled` is true.

    The first poll of a store reports questions that are still unanswered, but not tasks that failed earlier.
    """
    saved_place = tx.one("alerts_place")
    previous_place = known.place
    if previous_place is None:
        previous_place = (tx.one("last_seq").value or 0) if saved_place is None else saved_place.value
        first_poll_at = tx.now
        last_activity = _recent_activity(tx, rules, previous_place)
    else:
        first_poll_at = known.since
        last_activity = dict(known.last_activity)
    place = tx.one("log_reaches", after=previous_place, limit=ALERT_EVENTS_PER_CHECK).value or previous_place
    alerts: list[AlertRow] = tx.all("alerts_open")
    changes: list[AlertChange] = []
    closed: dict[str, str] = {}
    if known.place is None or place > previous_place or known.has_more:
        changes += _new_questions(tx, rules)
        changes += _new_deaths(tx, rules, alerts, previous_place, place)
        closed |= _closed_questions(tx)
        events: list[QueueActivity] = tx.all(
            "queues_in_log", after=previous_place, until=place, types=_WATCHED_EVENTS
        )
        last_activity |= _latest_activity(events)
        if known.place is None or any(event.type in _RESOLVING_EVENTS for event in events):
            sizes = {row.alert_id: row.tasks for row in tx.all("open_alert_sizes")}
            closed |= _erased_questions(alerts, sizes)
            closed |= _resolved_deaths(tx, alerts, sizes, changes)
    has_more = len([change for change in changes if change.about == QUESTION]) == ALERTS_PER_CHECK
    if check_stalled:
        _check_stalled(tx, rules, alerts, last_activity, first_poll_at, changes, closed)
    next_key_check = known.next_key_check
    if tx.now >= next_key_check:
        next_key_check = tx.now + _KEY_CHECK_US
        _check_keys(tx, runtime, rules, alerts, changes, closed)
    rows: list[AlertMessageRow] = tx.all("alert_messages_going_on")
    messages = {(row.alert_id, row.channel): row for row in rows}
    due = due_by_channel(rules, [*alerts, *tx.all("alerts_ending")], messages, tx.now)
    return PollResult(
        now=tx.now,
        changes=changes,
        closed=closed,
        place=place,
        should_save_place=saved_place is None or place - saved_place.value >= ALERT_EVENTS_PER_CHECK,
        known=DetectorState(place, last_activity, first_poll_at, has_more, next_key_check),
        due={channel: details.redact_older_alerts(tx, unsent) for channel, unsent in due.items()},
        messages=messages,
    )


def _new_questions(tx: Transaction, rules: Rules) -> list[AlertChange]:
    """Return a new alert for each open question that matches a rule and has no alert yet."""
    queues = [queue.queue for queue in tx.all("all_queues") if rules.covers(QUESTION, queue.name)]
    if not queues:
        return []
    questions = tx.all(
        "questions_to_tell",
        queues=json_text(queues),
        chars=ALERT_CHARS_MAX + MARGIN_CHARS,
        limit=ALERTS_PER_CHECK,
        now=tx.now,
        withdrawn=_WITHDRAWN,
    )
    tasks = _titles_and_inputs(tx, [row.serial for row in questions]) if questions else {}
    return [
        AlertChange(
            None,
            question_subject(row),
            QUESTION,
            question_details(row, *tasks.get(row.serial, ())),
            [row.serial],
        )
        for row in questions
    ]


def _titles_and_inputs(tx: Transaction, serials: list[int]) -> dict[int, tuple[str, str]]:
    return {serial: (title, brief) for serial, title, brief in titled_inputs(tx, serials)}


def _closed_questions(tx: Transaction) -> dict[str, str]:
    """Find the alerts whose questions are no longer open.

    Return the reason to close each, keyed by alert id.
    """
    rows: list[ClosedQuestion] = tx.all("questions_over", now=tx.now)
    return {row.alert_id: _outcome(row) for row in rows}


def _erased_questions(alerts: list[AlertRow], sizes: Mapping[str, int]) -> dict[str, str]:
    """Return the reason to close each alert whose question has been erased, keyed by alert id."""
    return {
        row.alert_id: "erased" for row in alerts if row.about == QUESTION and sizes.get(row.alert_id) == 0
    }


def _outcome(row: ClosedQuestion) -> str:
    if row.answered_at is not None and row.closed_as != "withdrawn":
        return f"answered by {row.answered_by or 'the owner of the store'}"
    if row.is_withdrawn or row.closed_as == "withdrawn":
        return _WITHDRAWN
    return f"the task is {STATE_WORDS[row.state]}" if row.state in ENDED else "not answered in time"


def _new_deaths(
    tx: Transaction, rules: Rules, alerts: list[AlertRow], after: int, until: int
) -> list[AlertChange]:
    """Return new or updated alerts for tasks that have failed permanently.

    `after` and `until` are the sequence numbers that bound the search of the event log. Failures with the
    same cause share one alert.
    """
    dead_lettered = EVENT_NUMBER["dead_lettered"]
    rows: list[TaskDied] = tx.all("tasks_died", after=after, until=until, dead_lettered=dead_lettered)
    causes = causes_of(tx, {row.serial: row.error for row in rows})
    covered = (row for row in rows if rules.covers(DEAD, row.queue))
    by_cause = group_by(covered, lambda row: causes[row.serial])
    open_alerts = {alert.subject: alert for alert in alerts}
    tasks = _titles_and_inputs(tx, [died[0].serial for died in by_cause.values()]) if by_cause else {}
    changes = []
    for cause, died in by_cause.items():
        subject = dead_subject(cause)
        alert = open_alerts.get(subject)
        stored_details = None if alert is None else details_of(alert)
        assert stored_details is None or isinstance(stored_details, Dead)
        details = with_deaths(stored_details, cause, died, *tasks.get(died[0].serial, ()))
        serials = [row.serial for row in died]
        changes.append(
            AlertChange(None if alert is None else alert.alert_id, subject, DEAD, details, serials)
        )
    return changes


def _resolved_deaths(
    tx: Transaction, alerts: list[AlertRow], sizes: Mapping[str, int], changes: list[AlertChange]
) -> dict[str, str]:
    """Find the alerts whose dead tasks have all been requeued, dismissed or erased.

    Return the reason for closing each of these alerts, keyed by alert id. For the alerts that stay open,
    record in `changes` how many of their tasks have been resolved so far. `sizes` counts their tasks.
    """
    by_id = {alert.alert_id: alert for alert in alerts if alert.about == DEAD}
    rows: list[HandledAlertTask] = tx.all("handled_alert_tasks") if by_id else []
    lineages = Lineages(tx, (row.serial for row in rows))
    resolved: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for row in rows:
        if lineages.successor(row.serial):  # false if the requeue was undone
            resolved[row.alert_id]["requeued"] += 1
        elif row.cancel_reason is not None:
            resolved[row.alert_id]["dismissed"] += 1
    change_index = {change.alert_id: index for index, change in enumerate(changes)}
    closed = {}
    for alert_id, alert in by_id.items():
        index = change_index.get(alert_id)
        resolutions = resolved[alert_id]
        stored = details_of(alert)
        details = stored if index is None else changes[index].details
        assert isinstance(stored, Dead)
        assert isinstance(details, Dead)
        erased = stored.died - sizes.get(alert_id, stored.died)
        if erased:
            resolutions["erased"] = erased
        updated = replace(details, requeued=resolutions.total())
        if erased:
            updated = quoting_survivor(tx, alert_id, updated)
        if index is not None:
            changes[index] = replace(changes[index], details=updated)
        elif updated.requeued == updated.died:
            closed[alert_id] = " or ".join(sorted(resolutions, reverse=True))
        elif updated != details:
            changes.append(AlertChange(alert_id, alert.subject, DEAD, updated))
    return closed


def _recent_activity(tx: Transaction, rules: Rules, place: int) -> dict[str, int]:
    """Return the time of each queue's latest activity, keyed by queue name.

    `place` is the sequence number of the last event to read. Only recent events are read: if `rules` report a
    queue as stalled after 15 minutes, only the last 15 minutes matter.
    """
    lookback_us = max((rule.after_us for rule in rules.rules if rule.about == STALLED), default=0)
    if not lookback_us:
        return {}
    first = first_event_at(tx, tx.now - lookback_us, place)
    return _latest_activity(tx.all("queues_in_log", after=first - 1, until=place, types=_WATCHED_EVENTS))


def _latest_activity(events: list[QueueActivity]) -> dict[str, int]:
    """Return the time of each queue's latest activity (such as a claim or a resume), keyed by queue name."""
    activity = (event for event in events if event.type in waiting.ACTIVITY)
    return {event.queue: event.at for event in sorted(activity, key=lambda event: event.at)}


def _check_stalled(
    tx: Transaction,
    rules: Rules,
    alerts: list[AlertRow],
    last_activity: Mapping[str, int],
    first_poll_at: int,
    changes: list[AlertChange],
    closed: dict[str, str],
) -> None:
    """Decide which alerts about stalled queues to open and which to close.

    If a queue has newly stalled, add an alert to `changes`. If a queue is no longer stalled, add its alert's
    id and the reason to `closed`.
    """
    queues = {queue.name: queue for queue in tx.all("all_queues")}
    open_alerts = {alert.subject: alert for alert in alerts if alert.about == STALLED}
    health: list[HealthRow] = tx.all("health", now=tx.now)
    for row in health:
        alert = open_alerts.get(stalled_subject(row.name))
        if alert is not None and last_activity.get(row.name, 0) > alert.opened_at:
            closed[alert.alert_id] = "tasks are being claimed again"
            continue
        queue = queues.get(row.name)
        if queue is None or (idle_since := waiting.idle_since(tx, queue, row)) is None:
            if alert is not None:
                reason = "no task can be claimed now" if row.queued else "no tasks are queued"
                closed[alert.alert_id] = "paused" if queue is not None and queue.paused else reason
            continue
        if alert is not None:
            continue
        stalled_since = max(idle_since, last_activity.get(row.name, 0))
        delay_us = min(
            (rule.after_us for rule in rules.rules if rule.covers(STALLED, row.name)), default=None
        )
        if delay_us is None or tx.now - stalled_since < delay_us:
            continue
        if tx.now - first_poll_at < min(delay_us, _GRACE_US):  # the service has only just started
            continue
        last_alert_at = tx.one("alert_last_opened", subject=stalled_subject(row.name)).value
        if (
            last_alert_at is None or last_alert_at < stalled_since
        ):  # otherwise this stall's alert was already dismissed
            details = Stalled(row.name, row.queued, row.leased, stalled_since)
            changes.append(AlertChange(None, stalled_subject(row.name), STALLED, details))


def _check_keys(
    tx: Transaction,
    runtime: Runtime,
    rules: Rules,
    alerts: list[AlertRow],
    changes: list[AlertChange],
    closed: dict[str, str],
) -> None:
    """Add an alert to `changes` for each newly expiring API key, and the alerts that are over to `closed`."""
    open_alerts = [alert for alert in alerts if alert.about == KEY]
    has_rule = rules.covers(KEY, "")
    if not (has_rule or open_alerts):
        return
    keys = {f"key {key.key_id}": key for key in key_expiry.in_use(tx, runtime)}
    for alert in open_alerts:
        if alert.subject not in keys:
            closed[alert.alert_id] = "the key is no longer in use"
    for subject, key in keys.items():
        if has_rule and tx.one("alert_last_opened", subject=subject).value is None:
            details = KeyExpiry(key.key_id, key.name, instant_us(key.expires_at), tx.now)
            changes.append(AlertChange(None, subject, KEY, details))


def due_by_channel(
    rules: Rules, alerts: Iterable[AlertRow], messages: Messages, now: int
) -> dict[str, list[AlertRow]]:
    """Return the alerts that are due to be sent, keyed by channel name.

    Each list starts with the alerts that were never delivered, followed by those delivered longest ago. Ties
    go to the alert with fewer attempts, so that an alert that keeps failing cannot block the others.
    """
    due: dict[str, list[AlertRow]] = {name: [] for name in rules.channels}
    rule_for = cache(rules.rule_for)
    for alert in alerts:
        details = details_of(alert)
        for name, alerts_due in due.items():
            rule = rule_for(name, alert.about, details.queues)
            sent = messages.get((alert.alert_id, name))
            if rule is not None and _is_due(alert, details, rule, sent, now):
                alerts_due.append(alert)
    for name, alerts_due in due.items():
        alerts_due.sort(key=partial(_delivery_order, messages, name))
    return due


def _delivery_order(messages: Messages, channel: str, alert: AlertRow) -> tuple[int, int]:
    sent = messages.get((alert.alert_id, channel))
    return (0, 0) if sent is None else (sent.told_at or 0, sent.sends + sent.ends)


def _is_due(alert: AlertRow, details: Details, rule: Rule, sent: AlertMessageRow | None, now: int) -> bool:
    if rule.quiet is not None and rule.quiet.contains(now):
        return False
    if alert.closed_at is not None:
        return sent is not None  # the closing message is still pending
    if sent is None:
        since = details.since if isinstance(details, Stalled) else alert.opened_at
        return now >= since + rule.after_us
    # the last attempt failed or its result is unknown
    if sent.told_at is None or (sent.sent_at or 0) > sent.told_at:
        return True
    return rule.repeat_us is not None and now >= sent.told_at + rule.repeat_us
