"""Recognize problem reports among the questions that a team's tasks ask.

A task that is blocked, for example by a failing setup command, tells the user by asking a question. Such a
question has the purpose `problem` or `dependency`.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.core.purposes import IDLE, MISSING_WORK
from tessera.core.timestamps import instant_us
from tessera.queue.models import Question

_KEEPS_TRYING: Final = ". Tessera keeps trying, and continues as soon as this is fixed:\n"
_OLD_ENDING: Final = "\nTessera keeps trying, and continues as soon as this is fixed."  # of earlier releases
REPLACE: Final = "replace"  # the answer that agrees to the loss of `Kind.HIDDEN_CONTENT`


class Kind(StrEnum):
    """What a task is blocked by."""

    CHECKOUT = "checkout"  # the user's uncommitted changes, rebase or diverged branch
    DEPENDENCY = "dependency"  # such a task is parked instead; see `tessera.landing.dependencies`
    HIDDEN_CONTENT = "hidden-content"  # a file that would be replaced has content that git does not see
    IDLE = IDLE  # the agent or command still runs, but has been silent for the subject's `seconds`
    MISSING_WORK = MISSING_WORK["kind"]  # the target branch lacks landed work that the task needs
    PROGRAM = "program"  # the agent's program or command cannot start
    REMOTE = "remote"
    SETUP = "setup"  # the worktree, the setup command, a hook or the signer
    TARGET_FAILS = "target-fails"  # the check fails on the target branch too


def kind_of(question: Question) -> Kind | None:
    """Return the kind of problem that `question` reports, or None if it reports none."""
    if question.purpose == "problem":
        return next((kind for kind in Kind if kind == question.subject.get("kind")), Kind.SETUP)
    return Kind.DEPENDENCY if question.purpose == "dependency" else None


def takes_answer(question: Question) -> bool:
    """Return False for a problem that only closes when its cause is fixed."""
    return question.purpose != "problem" or kind_of(question) in (Kind.TARGET_FAILS, Kind.HIDDEN_CONTENT)


def agrees_to_replace(question: Question) -> bool:
    """Return True if the user's answer lets a task replace files with content that git does not see."""
    answer = str(question.answer).strip(" .`").lower()
    return kind_of(question) is Kind.HIDDEN_CONTENT and answer in (REPLACE, "yes", "y")


def idle_since(question: Question) -> int:
    """Return when the agent that `question` reports as idle was last active."""
    # Nine digits at most, so that a malformed value cannot give an absurd time.
    seconds = question.subject.get("seconds", "")[:9]
    return instant_us(question.asked_at) - (int(seconds) * SECOND_US if seconds.isdecimal() else 0)


def text_of(summary: str, message: str) -> str:
    """Return the text of a blocked task's question. `message` comes last, as it may end in a command."""
    return f"{summary.removesuffix('.')}{_KEEPS_TRYING}{message}"


def description_in(text: str) -> tuple[str, str]:
    """Split the text of a blocked task's question into `(summary, message)`. The summary may be empty."""
    summary, separator, message = text.partition(_KEEPS_TRYING)
    if separator:
        return summary, message
    if not text.endswith(_OLD_ENDING):
        return "", text.strip()
    summary, _, message = text.removesuffix(_OLD_ENDING).partition("\n")
    return summary, message
