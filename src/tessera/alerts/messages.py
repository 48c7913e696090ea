"""An alert in words, for people, and as a document, for programs."""

from __future__ import annotations

import shlex
from typing import Any, Final
from urllib.parse import quote

from msgspec import Struct
from msgspec.structs import replace

from tessera.alerts.details import Dead, Details, Question, Stalled, details_of, without_secrets
from tessera.alerts.rows import AlertRow
from tessera.core.canonical_json import json_text
from tessera.core.limits import SECOND_US
from tessera.core.terminal_text import reveal_controls
from tessera.core.timestamps import rfc3339, rfc3339_or_none

TOGETHER_MAX: Final = 10  # messages that are written out where many are one
_UNITS: Final = ((86_400, "day"), (3_600, "hour"), (60, "minute"), (1, "second"))


class Message(Struct, frozen=True):
    """What leaves for a channel: `id` stays the same when it is sent again."""

    id: str
    type: str
    title: str
    text: str
    body: str  # a JSON document
    is_end: bool = False
    link: str | None = None  # to the web UI


class Section(Struct, frozen=True):
    """One alert's part of a message to people."""

    text: str
    link: str | None = None


def message_about(alert: AlertRow, before: int, was_told: bool, now: int, pages: str | None) -> Message:
    """The message of an alert that may have arrived so many times `before`; `was_told` if it surely has."""
    details = details_of(alert)
    is_end = alert.closed_at is not None
    if is_end and isinstance(details, Dead):
        details = replace(details, requeued=0)  # it is about all of them
    title, text = title_of(details), text_of(details, now)
    what = "closed" if is_end else "repeated" if was_told else "opened"
    if is_end:
        title, text = f"Over: {title}", reveal_controls(f"{str(alert.outcome).capitalize()}.")
    elif was_told:
        title = f"Still: {title}"
    link = link_of(details, pages)
    data = {
        "alert_id": alert.alert_id,
        "about": alert.about,
        "title": title,
        "text": text,
        "queues": list(details.queues),
        "task_ids": details.task_ids,
        "tasks": tasks_in(details),
        "opened_at": rfc3339(alert.opened_at),
        "closed_at": rfc3339_or_none(alert.closed_at),
        "outcome": alert.outcome,
        "sent_before": before,
        "url": link,
    }
    return Message(
        id=f"{alert.alert_id}_end" if is_end else alert.alert_id,
        type=f"alert.{what}",
        title=title,
        text=text,
        body=_document(f"alert.{what}", now, data),
        is_end=is_end,
        link=None if is_end else link,
    )


def trial_message(alert_id: str, now: int) -> Message:
    """A message that says nothing but that it arrives."""
    title, text = "Tessera: a trial message", "Alerts reach you here. Nothing needs you."
    data = {"alert_id": alert_id, "title": title, "text": text}
    return Message(alert_id, "alert.test", title, text, _document("alert.test", now, data))


def together(messages: list[Message]) -> tuple[str, list[Section]]:
    """Combine messages into one for people. Returns its title and its sections."""
    if len(messages) == 1:
        return messages[0].title, [Section(messages[0].text, messages[0].link)]
    sections = [Section(f"{one.title}\n{one.text}", one.link) for one in messages[:TOGETHER_MAX]]
    if len(messages) > TOGETHER_MAX:
        sections.append(Section(f"And {len(messages) - TOGETHER_MAX:,} more: tessera alerts list"))
    return f"{len(messages):,} messages from Tessera", sections


def title_of(details: Details) -> str:
    """One line that says what there is."""
    if isinstance(details, Question):
        return f"{details.queue}: a question about {details.task_id}"
    if isinstance(details, Stalled):
        return f"{details.queue} stands still"
    left = details.died - details.requeued
    tasks = "a task has" if left == 1 else f"{left:,} tasks have"
    return f"{_some(list(details.in_queues))}: {tasks} died"


def text_of(details: Details, now: int) -> str:
    """What there is to know, and what to do."""
    return without_secrets(reveal_controls(_raw_text(details, now)))  # a color code may have split a key


def _raw_text(details: Details, now: int) -> str:
    if isinstance(details, Question):
        waited = now - details.since
        asker = f"{details.worker} asks" if details.worker else "Asked"
        so_far = f"It has waited for {lasting(waited)}. " if waited >= 60 * SECOND_US else ""
        until = (
            "" if details.due is None else f"The task goes on without an answer at {rfc3339(details.due)}. "
        )
        answer = f"tessera questions answer {details.question_id} {shlex.quote(details.template)}"
        return (
            f"{asker}: {details.text or 'nothing but that something is missing'}\n"
            f"{so_far}{until}Answer with: {answer}"
        )
    if isinstance(details, Stalled):
        tasks = "1 task is" if details.ready == 1 else f"{details.ready:,} tasks are"
        held = f" {details.leased:,} are being worked on." if details.leased else ""
        return f"{tasks} ready, and nobody has claimed for {lasting(now - details.since)}.{held}"
    by_queue = ", ".join(f"{queue} {number:,}" for queue, number in sorted(details.in_queues.items())[:10])
    gone = f" {details.requeued:,} of them were requeued or dismissed." if details.requeued else ""
    requeue = f"tessera tasks requeue --cause {details.cause}"
    return f"{details.error}\nTasks by queue: {by_queue}.{gone} Requeue with: {requeue}"


def link_of(details: Details, pages: str | None) -> str | None:
    """Where the service's pages show it."""
    if pages is None:
        return None
    if isinstance(details, Question):
        if details.is_parked:
            return f"{pages}/work/tasks/{quote(details.task_id)}"
        return f"{pages}/work/questions/{quote(details.question_id)}"
    if isinstance(details, Dead) and details.died == 1:
        return f"{pages}/admin/tasks/{quote(details.first[0])}"
    queue = f"&queue={quote(details.queues[0])}" if len(details.queues) == 1 else ""
    if isinstance(details, Dead):
        return f"{pages}/admin/tasks?state=dead&unresolved=true&cause={details.cause}{queue}"
    return f"{pages}/admin/tasks?state=ready{queue}"


def lasting(us: int) -> str:
    """A duration as people say it: its largest unit."""
    seconds = max(0, us) // SECOND_US
    size, unit = next((one for one in _UNITS if seconds >= one[0]), _UNITS[-1])
    number = seconds // size
    return f"{number} {unit}{'' if number == 1 else 's'}"


def tasks_in(details: Details) -> int:
    """How many tasks an alert is about."""
    if isinstance(details, Stalled):
        return details.ready
    return details.died - details.requeued if isinstance(details, Dead) else 1


def _some(names: list[str]) -> str:
    return ", ".join(names[:3]) + (f" and {len(names) - 3} more" if len(names) > 3 else "")


def _document(type_: str, now: int, data: dict[str, Any]) -> str:
    return json_text({"type": type_, "timestamp": rfc3339(now), "data": data})
