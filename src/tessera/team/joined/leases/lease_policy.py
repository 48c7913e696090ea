"""Decide from an agent's activity whether it keeps its lease. Times are seconds on a monotonic clock.

Why: docs/decisions/clients-and-workers.md#the-lease-follows-the-work
"""

from __future__ import annotations

from enum import Enum, auto
from math import inf
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.team.joined.programs.agent import Activity

WORK_SECONDS_MAX: Final = 8 * 3_600  # after the claim, a lease is no longer renewed
IDLE_SECONDS: Final = 60  # before the reminder, and again before the release
UNREACHABLE_SECONDS: Final = 240  # for which a reminder that cannot be sent is retried
PROGRESS_SECONDS: Final = 600  # for which a progress report counts as work; doubles with each reminder
BACKGROUND_SECONDS: Final = 1_800  # before the reminder, if a background command runs; it doubles too


class Verdict(Enum):
    """What to do with a lease."""

    RENEW = auto()
    REMIND = auto()  # and renew
    RELEASE = auto()
    LET_EXPIRE = auto()  # keep it alive until its hard deadline


class Work(Struct, frozen=True):
    """What has been observed since a task was claimed."""

    started_at: float
    active_at: float  # when the agent was last working, waiting for an answer, or prompted
    reported_until: float = -inf  # until when its last progress report counts as work
    reminders: int = 0
    is_reminded: bool = False  # and it has not reported progress or received news since


def after_observation(work: Work, activity: Activity, now: float, *, is_waiting: bool) -> Work:
    """Record the agent's current activity. It may be waiting for an answer or for delegated tasks."""
    is_active = activity in ("busy", "blocked") or is_waiting
    return replace(work, active_at=now) if is_active else work


def after_report(work: Work, now: float) -> Work:
    """Record a progress report."""
    until = now + (PROGRESS_SECONDS << work.reminders)
    return replace(work, active_at=now, reported_until=until, is_reminded=False)


def after_notice(work: Work, now: float) -> Work:
    """Record that the agent was woken for a note or an answer."""
    return replace(work, active_at=now, is_reminded=False)


def after_reminder(work: Work, now: float) -> Work:
    """Record a reminder."""
    return replace(work, active_at=now, reminders=work.reminders + 1, is_reminded=True)


def judge(work: Work, activity: Activity, now: float) -> Verdict:
    """Return what to do with the lease now."""
    if activity == "moved":  # its new server adopts the lease
        return Verdict.LET_EXPIRE
    verdict = _by_activity(work, activity, now)
    if verdict is not Verdict.RELEASE and is_overdue(work, now):
        return Verdict.LET_EXPIRE if activity in ("busy", "blocked", "unknown") else Verdict.RELEASE
    return verdict


def is_overdue(work: Work, now: float) -> bool:
    """Return True if the task has been held for as long as it can be."""
    return now - work.started_at >= WORK_SECONDS_MAX


def _by_activity(work: Work, activity: Activity, now: float) -> Verdict:
    if activity == "ended":
        return Verdict.RELEASE
    if activity == "unknown":
        return Verdict.RENEW if now < work.reported_until else Verdict.LET_EXPIRE
    patience = BACKGROUND_SECONDS << work.reminders if activity == "background" else IDLE_SECONDS
    excess = now - max(work.active_at + patience, work.reported_until)
    if excess < 0:
        return Verdict.RENEW
    if work.is_reminded or excess >= UNREACHABLE_SECONDS:
        return Verdict.RELEASE
    return Verdict.REMIND
