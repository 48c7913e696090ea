"""What questions and notes mean to Tessera. Their text is only for people to read.

A task can ask a question, and can have notes. A question's *purpose* says why it is asked, and its *subject*
is a dict with the details. A *landing* merges an agent's work, and a task's *sender* is the agent that
delegated it.

Why: docs/decisions/questions.md
"""

from __future__ import annotations

from typing import Final, Literal

import msgspec

# Each comment says when the question is asked, and lists the keys of its subject in brackets.
Purpose = Literal[
    "general",  # an application's or agent's own question
    "acceptance",  # a coding task delivered nothing [task]
    "budget",  # a budget is spent [scope, and the amounts]
    "closed_issues",  # many issues were closed together, so their tasks may be cancelled
    "dependency",  # a failed task blocks the one that asks [task, answerer]
    "empty_dependency",  # a dependency delivered nothing, and no person has accepted that [task]
    "failures",  # a worker has stopped, because its tasks keep failing
    "landing",  # a merge needs approval [target, and each reason]
    "permission",  # an agent wants to do something [action, what, in, files, with, incomplete]
    "problem",  # something blocks the task [kind, and seconds if it is `IDLE`]
    "proof",  # a change's proof command cannot show that the change works [command]
    "pull_request",  # an agent cannot make a pull request ready to merge
    "review",  # work awaits a review [tasks (separated by spaces), commit, diff]
    "session",  # a live agent waits for a person [`INTERRUPTED_AT`]
    "take_over",  # a person works on the task's branch
]
Subject = dict[str, str]
NoteKind = Literal["general", "message", "revocation", "issue_closed", "issue_reopened"]
# The subject of a `general` question whose answer can accept an agent's work.
FOR_PERSON: Final[Subject] = {"answerer": "person"}
# Part of the subject of a `dependency` question that the agent which has delegated the task may answer.
FOR_SENDER: Final[Subject] = {"answerer": "sender"}
SENDER_MAY_ANSWER: Final = ("dependency", "proof")  # the purposes for which it matters if a task has one
# The subject of the only `problem` question that an agent may answer.
MISSING_WORK: Final[Subject] = {"kind": "missing-work"}
# The kind of `problem` that reports a silent agent or command. The API key that asks it may withdraw it.
IDLE: Final = "idle"
# The subject of a `session` question that holds back its task: when the user interrupted it, in microseconds.
INTERRUPTED_AT: Final = "interrupted_at"

WITHDRAWER: Final = "Tessera (no longer needed)"  # the author of a withdrawal
PERSON_LABEL: Final = " (person)"  # ends the author of a person's message

# The request fields that give a question, answer or note a meaning, by operation. Agents cannot set them.
RESERVED_FIELDS: Final = {
    "ask": ("purpose", "subject"),
    "park": ("purpose", "subject"),
    "answer": ("withdraw",),
    "note": ("kind", "subject"),
}


def meaning_of(purpose: str | None, subject: str | None) -> tuple[str, Subject]:
    """Return the purpose and subject of a stored question, given those columns."""
    return purpose or "general", msgspec.json.decode(subject or "{}")


def is_for_person(purpose: str, subject: Subject, *, is_delegated: bool = False) -> bool:
    """Return True if a question asks for a person's decision, which an agent may only relay.

    Set `is_delegated` if the task that asks has a sender.
    """
    if purpose == "dependency":
        return not (is_delegated or FOR_SENDER.items() <= subject.items())
    if purpose == "proof":
        return not is_delegated
    if purpose == "problem":
        return subject != MISSING_WORK
    return purpose != "general" or subject == FOR_PERSON
