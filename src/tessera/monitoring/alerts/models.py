"""Request and response models for alerts."""

from __future__ import annotations

from tessera.core import limits
from tessera.core.models import AfterId, Answer, KnownId, Limit, Listing, Model


class ListAlerts(Model, frozen=True):
    """A request for one page of open alerts. `after` is the id of the last alert on the previous page."""

    limit: Limit = limits.PAGE_DEFAULT
    after: AfterId | None = None


class AlertRef(Model, frozen=True):
    """A reference to an alert by its id."""

    alert_id: KnownId


class AlertSent(Answer, frozen=True):
    """An alert's delivery state for one channel.

    `times` counts the messages sent. `told_at` is the time of the last successful delivery, or null if there
    was none.
    """

    channel: str
    times: int
    told_at: str | None


class Alert(Answer, frozen=True):
    """An alert about an unanswered question, dead tasks with a common cause, a stalled queue or an API key.

    `about` is `question`, `dead`, `stalled` or `key`. `tasks` counts the affected tasks, and `task_ids` lists
    the first few.
    """

    alert_id: str
    about: str
    title: str
    text: str
    queues: list[str]
    task_ids: list[str]
    tasks: int
    sent: list[AlertSent]
    opened_at: str
    closed_at: str | None
    outcome: str | None


class Alerts(Listing, frozen=True):
    """A page of open alerts, oldest first.

    `is_watched` is true if `tessera serve` is currently detecting and sending alerts. `next` is the cursor of
    the next page, or null on the last page.
    """

    alerts: list[Alert]
    is_watched: bool
    next: str | None
