"""Recognize problem reports among the questions that a swarm's tasks ask.

A task that is blocked, for example by a failing setup command, tells the user by asking a question. Such a
question has a tag like "blocked:setup" in the `$comment` of its answer schema.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Any, Final

from tessera.core.limits import SECOND_US

TAG: Final = "blocked:"
ENDING: Final = "\nTessera keeps trying, and continues as soon as this is fixed."
# Earlier releases identified these questions only by their text.
RELEASED_ENDING: Final = "Can you mend that? Then it lands by itself."
_RELEASED_TARGET_FAILS: Final = "fails without the branch too"


class Kind(StrEnum):
    """What a task is blocked by."""

    CHECKOUT = "checkout"  # the user's uncommitted changes, rebase or diverged branch
    DEPENDENCY = "dependency"  # such a task is parked instead; see `tessera.swarm.dependencies`
    IDLE = "idle"  # the agent still runs, but has been silent for as many seconds as the subject says
    PROGRAM = "program"  # the agent's program or command cannot start
    REMOTE = "remote"
    SETUP = "setup"  # the worktree, the setup command, a hook or the signer
    TARGET_FAILS = "target-fails"  # the check fails on the target branch too


_KINDS: Final = {TAG + kind: kind for kind in Kind}


def kind_in(text: str, schema: Any) -> Kind | None:
    """Return the kind of problem that a task's question reports, or None for an ordinary question.

    Questions double as problem reports, such as "the setup command failed". `text` is the question, and
    `schema` is the JSON Schema of its answer.
    """
    comment = schema.get("$comment") if isinstance(schema, dict) else None
    if isinstance(comment, str) and comment.startswith(TAG):
        return _KINDS.get(comment.partition(" ")[0], Kind.SETUP)
    if text.endswith(RELEASED_ENDING):
        return Kind.TARGET_FAILS if _RELEASED_TARGET_FAILS in text else Kind.CHECKOUT
    return None


def subject_in(schema: Any) -> str:
    """Return what a blocked task's question is about, such as the id of a failed dependency.

    The value comes from the `$comment` of the question's answer `schema`. The comment "blocked:dependency
    t_123" gives "t_123".
    """
    return str(schema["$comment"]).partition(" ")[2]


def idle_since(schema: Any, asked_us: int) -> int:
    """Return when an idle agent was last active, given its question's answer `schema` and time."""
    seconds = subject_in(schema)[:9]
    return asked_us - (int(seconds) * SECOND_US if seconds.isdecimal() else 0)


def description_in(text: str) -> tuple[str, str]:
    """Split the text of a blocked task's question into `(summary, message)`. The summary may be empty."""
    if not text.endswith(ENDING):
        return "", text.removesuffix(RELEASED_ENDING).strip()
    summary, _, message = text.removesuffix(ENDING).partition("\n")
    return summary, message
