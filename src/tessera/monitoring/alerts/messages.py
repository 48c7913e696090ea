"""Render alerts as text for people and as JSON for webhooks."""

from __future__ import annotations

import shlex
from typing import Any, Final
from urllib.parse import quote

from msgspec import Struct
from msgspec.structs import replace

from tessera.access import key_expiry
from tessera.changes.reviews import questions as review_questions
from tessera.core.canonical_json import json_text
from tessera.core.limits import SECOND_US
from tessera.core.redaction import redact
from tessera.core.text.safe_text import reveal_controls
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.monitoring.alerts.details import Dead, Details, KeyExpiry, Question, Stalled, details_of
from tessera.monitoring.alerts.rows import AlertRow

COMBINED_MAX: Final = 10  # alerts shown in full in a combined message
TITLE_CHARS_MAX: Final = 80
_UNITS: Final = ((86_400, "day"), (3_600, "hour"), (60, "minute"), (1, "second"))


class Message(Struct, frozen=True):
    """A rendered alert message. `id` stays the same across retries and reminders."""

    id: str
    type: str
    title: str
    text: str
    body: str  # the JSON payload for webhooks
    is_closing: bool = False
    link: str | None = None  # to the web UI


class Section(Struct, frozen=True):
    """The part of a combined message that describes one alert."""

    text: str
    link: str | None = None


def message_about(
    alert: AlertRow, sent_before: int, was_delivered: bool, now: int, web_url: str | None
) -> Message:
    """Render the next message for an alert.

    If `was_delivered` is true, the message is worded as a reminder. `sent_before` counts the earlier attempts
    to send this alert, and appears only in the webhook payload.
    """
    details = details_of(alert)
    is_closing = alert.closed_at is not None
    if is_closing and isinstance(details, Dead):
        details = replace(details, requeued=0)  # the closing message counts all of the tasks
    title = title_of(details)
    text = text_of(details, now)
    action = "closed" if is_closing else "repeated" if was_delivered else "opened"
    if is_closing:
        title = f"Closed: {title}"
        text = reveal_controls(f"{str(alert.outcome).capitalize()}.")
    elif was_delivered:
        title = f"Reminder: {title}"
    link = link_of(details, web_url)
    data = {
        "alert_id": alert.alert_id,
        "about": alert.about,
        "title": title,
        "text": text,
        "queues": list(details.queues),
        "task_ids": details.task_ids,
        "tasks": task_count(details),
        "opened_at": rfc3339(alert.opened_at),
        "closed_at": rfc3339_or_none(alert.closed_at),
        "outcome": alert.outcome,
        "sent_before": sent_before,
        "url": link,
    }
    return Message(
        id=f"{alert.alert_id}_end" if is_closing else alert.alert_id,
        type=f"alert.{action}",
        title=title,
        text=text,
        body=_payload(f"alert.{action}", now, data),
        is_closing=is_closing,
        link=None if is_closing else link,
    )


def trial_message(alert_id: str, now: int) -> Message:
    """Return the message that `tessera alerts test` sends."""
    title = "Tessera: test message"
    text = "This channel receives alerts. No action is needed."
    data = {"alert_id": alert_id, "title": title, "text": text}
    return Message(alert_id, "alert.test", title, text, _payload("alert.test", now, data))


def combine(messages: list[Message]) -> tuple[str, list[Section]]:
    """Combine messages into one notification, and return its title and sections."""
    if len(messages) == 1:
        return messages[0].title, [Section(messages[0].text, messages[0].link)]
    sections = [
        Section(f"{message.title}\n{message.text}", message.link) for message in messages[:COMBINED_MAX]
    ]
    if len(messages) > COMBINED_MAX:
        sections.append(Section(f"And {len(messages) - COMBINED_MAX:,} more. See: tessera alerts list"))
    return f"{len(messages):,} messages from Tessera", sections


def title_of(details: Details) -> str:
    """Return an alert's one-line title."""
    if isinstance(details, Question):
        task = _quoted(details.title) or f"task {details.review_of or details.task_id}"
        if details.is_silence:
            return f"{details.queue}: {task} is silent"
        about = f"{task} needs review" if details.review_of else f"question about {task}"
        return f"{details.queue}: {about}"
    if isinstance(details, Stalled):
        return f"{details.queue} is stalled"
    if isinstance(details, KeyExpiry):
        key = _quoted(details.name or "") or details.key_id
        return f"API key {key} expires at {_format_time(details.expires_at)}"
    remaining = details.died - details.requeued
    tasks = "1 failed task" if remaining == 1 else f"{remaining:,} failed tasks"
    if details.died == remaining == 1 and details.title:
        tasks += f", {_quoted(details.title)}"
    return f"{_first_names(list(details.in_queues))}: {tasks}"


def _quoted(title: str) -> str:
    """Return a task's title in quotation marks, on one line and with secrets redacted.

    An empty title gives an empty string.
    """
    line = redact(reveal_controls(" ".join(title.split())))
    return line and f'"{line[:TITLE_CHARS_MAX]}{"…" if line[TITLE_CHARS_MAX:] else ""}"'


def text_of(details: Details, now: int) -> str:
    """Return an alert's body text, which describes the problem and what to do about it."""
    # Redact secrets after removing color codes, which could otherwise split an API key.
    return redact(reveal_controls(_raw_text(details, now)))


def _raw_text(details: Details, now: int) -> str:
    if isinstance(details, Question) and details.is_silence:
        return f"{details.text}\nInspect it with: tessera tasks show {details.task_id}"
    if isinstance(details, Question):
        waited = now - details.since
        asker = f"{details.worker} asks" if details.worker else "Question"
        age = f"Unanswered for {format_duration(waited)}. " if waited >= 60 * SECOND_US else ""
        if details.review_of:
            return f"{details.text}\n{age}Review with: {review_questions.command_for(details.review_of)}"
        deadline = (
            ""
            if details.due is None
            else f"The task resumes without an answer at {_format_time(details.due)}. "
        )
        answer = f"tessera answer {details.question_id} {shlex.quote(details.template)}"
        return (
            f"{asker}: {details.text or '(the task needs input, but gave no details)'}\n"
            f"{age}{deadline}Answer with: {answer}"
        )
    if isinstance(details, Stalled):
        tasks = "1 task is" if details.ready == 1 else f"{details.ready:,} tasks are"
        running = f" Running: {details.leased:,}." if details.leased else ""
        idle = format_duration(now - details.since)
        return f"{tasks} queued, but no worker has claimed a task for {idle}.{running}"
    if isinstance(details, KeyExpiry):
        summary = key_expiry.describe(details.key_id, details.name, details.expires_at, now)
        return f"{summary}: {key_expiry.REMEDY}."
    by_queue = ", ".join(f"{queue} {number:,}" for queue, number in sorted(details.in_queues.items())[:10])
    resolved = (
        f" {details.requeued:,} of them were requeued, dismissed or erased." if details.requeued else ""
    )
    requeue = f"tessera retry --cause {details.cause}"
    return f"{details.error}\nTasks by queue: {by_queue}.{resolved} Requeue with: {requeue}"


def link_of(details: Details, web_url: str | None) -> str | None:
    """Return the web UI link for an alert, or None if the web UI's URL is not configured."""
    if web_url is None:
        return None
    if isinstance(details, Question):
        if details.review_of:
            return f"{web_url}/work/reviews/{quote(details.question_id)}"
        if details.is_silence:
            return f"{web_url}/admin/tasks/{quote(details.task_id)}"
        if details.is_parked:
            return f"{web_url}/work/tasks/{quote(details.task_id)}"
        return f"{web_url}/work/questions/{quote(details.question_id)}"
    if isinstance(details, KeyExpiry):
        return f"{web_url}/admin/keys"
    if isinstance(details, Dead) and details.died == 1:
        return f"{web_url}/admin/tasks/{quote(details.first[0])}"
    queue = f"&queue={quote(details.queues[0])}" if len(details.queues) == 1 else ""
    if isinstance(details, Dead):
        return f"{web_url}/admin/tasks?state=dead&unresolved=true&cause={details.cause}{queue}"
    return f"{web_url}/admin/tasks?state=ready{queue}"


def format_duration(us: int) -> str:
    """Format a duration in its largest whole unit, such as `3 hours`."""
    seconds = max(0, us) // SECOND_US
    size, unit = next((entry for entry in _UNITS if seconds >= entry[0]), _UNITS[-1])
    number = seconds // size
    return f"{number} {unit}{'' if number == 1 else 's'}"


def task_count(details: Details) -> int:
    """Return the number of tasks that an alert is about."""
    if isinstance(details, Stalled):
        return details.ready
    return details.died - details.requeued if isinstance(details, Dead) else len(details.task_ids)


def _format_time(instant_us: int) -> str:
    return f"{rfc3339(instant_us)[:19].replace('T', ' ')} UTC"


def _first_names(names: list[str]) -> str:
    return ", ".join(names[:3]) + (f" and {len(names) - 3} more" if len(names) > 3 else "")


def _payload(type_: str, now: int, data: dict[str, Any]) -> str:
    return json_text({"type": type_, "timestamp": rfc3339(now), "data": data})
