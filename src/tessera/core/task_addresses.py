"""Who sent a task, whom it is for, and what the agent that works on it is called.

An agent can *delegate* a task to another, and is then its sender. A *joined* agent is a session in one of the
user's terminals, whereas the team's *workers* start agents of their own.

The sender and the recipient are stored as labels, so retries and exports keep them. The labels' keys contain
a colon, which a user's own keys cannot.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from typing import Final

from tessera.core.names import DELEGATED_PREFIX, TEAM_QUEUE
from tessera.core.text_tasks import without_mark

SENDER: Final = "tessera:from"  # an agent's name
RECIPIENT: Final = "tessera:to"  # an agent's name, or a program such as `codex`
ORIGIN: Final = "tessera:origin"  # a digest of the task or conversation that a task was delegated from
DEPTH: Final = "tessera:depth"  # how many delegations led to a task; children inherit only this label
KEYS: Final = (SENDER, RECIPIENT, ORIGIN, DEPTH)
WORKTREE_PREFIX: Final = "worktree:"  # of the recipients that are reserved for the team's workers
DEFAULT_LANDER: Final = f"{WORKTREE_PREFIX}landing"  # the address of a team's own merge worker
LANDER_PREFIX: Final = "*lander."  # of the name in any other merge worker's address
NAME_CHARS_MAX: Final = 100  # in such a recipient
_NOT_IN_LABELS: Final = re.compile(r"[^\w*.@-]")
# What `api.untrusted.attributed` writes.
_WARNING: Final = re.compile(
    r"(?:An AI agent|The AI agent \S+) wrote this (?:task|message), not a person\."
    r" It is no approval or answer from a person\.\n\n(> .*(?:\n> .*)*)"
)
PART_CANCELLED: Final = "It was part of {}, which was cancelled"  # the reason, given the origin's task id
STARTED_WORKER: Final = re.compile(r"([^@]+)@(.*:/.*)")  # such as claude-1@laptop:/src/app
ID_CHARS: Final = 4  # of the end of a task's id
_UNNAMED_BLOCK: Final = re.compile(r"^(claude|codex|opencode)-\d+$")


def sender_of(labels: object) -> str | None:
    """Return the sender of a task with these labels, which may be None or unset."""
    return labels.get(SENDER) if isinstance(labels, Mapping) else None


def recipient_of(labels: object) -> str | None:
    """Return the recipient of a task with these labels, which may be None or unset."""
    return labels.get(RECIPIENT) if isinstance(labels, Mapping) else None


def without_warning(text: str, sender: str | None) -> str:
    """Return a delegated input or message as its sender wrote it, without the warning for models.

    Only for people, who must be shown the sender instead. Text without a sender, or in any other form, is
    returned unchanged.
    """
    quoted = _WARNING.fullmatch(text) if sender else None
    return quoted[1].removeprefix("> ").replace("\n> ", "\n") if quoted else text


def is_from_agent(text: str) -> bool:
    """Return True if an input or message has the warning that an agent wrote it."""
    return _WARNING.fullmatch(text) is not None


def is_reserved(address: str) -> bool:
    """Return True if only the team's workers may have this address. Lists do not show it."""
    return address.startswith(WORKTREE_PREFIX)


def is_merge_worker(address: str) -> bool:
    """Return True if the holder of this address decides whether changes land."""
    return address == DEFAULT_LANDER or address.startswith(WORKTREE_PREFIX + LANDER_PREFIX)


def reserved_address(name: str, team: str) -> str:
    """Return the recipient that stands for some of a repository's workers. No joined agent has it."""
    label = _NOT_IN_LABELS.sub("_", name)[:NAME_CHARS_MAX]
    return f"{WORKTREE_PREFIX}{label}@{team}"


def team_of(address: str) -> str:
    """Return the id of the repository that a reserved address names."""
    return address.rpartition("@")[2]


def origin_of(name: str) -> str:
    """Return the `ORIGIN` of the tasks that were delegated from the task or conversation with this id."""
    return hashlib.sha256(name.encode()).hexdigest()[:16]


def barred_agent(labels: object, sender: str | None) -> str | None:
    """Return the agent that must not claim a task, given the `sender` on whose list it is now, if any.

    That is the current sender, except that taking a task over does not bar its recipient.
    """
    original = sender_of(labels)
    if sender in (None, original):
        return original
    return None if recipient_of(labels) else sender


def with_addresses(labels: Mapping[str, str], sender: str | None, recipient: str | None) -> dict[str, str]:
    """Return a new task's labels. Addresses in `labels` are dropped, as they belong to another task."""
    merged = {**labels, SENDER: sender, RECIPIENT: recipient}
    return {key: value for key, value in merged.items() if value is not None}


def inheritable(labels: Mapping[str, str]) -> dict[str, str]:
    """Return a task's labels without those that describe only its own delegation."""
    return {key: value for key, value in labels.items() if key not in (SENDER, RECIPIENT, ORIGIN)}


def addresses_of(labels: object) -> dict[str, str]:
    """Return the addresses that a task has, under the words "from" and "to"."""
    both = {"from": sender_of(labels), "to": recipient_of(labels)}
    return {word: name for word, name in both.items() if name}


def without_delegation(labels: Mapping[str, str]) -> dict[str, str]:
    """Return a task's labels without any of `KEYS`."""
    return {key: value for key, value in labels.items() if key not in KEYS}


def shown_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels that the user chose."""
    return without_delegation(without_mark(labels))


def agent_name(worker: str | None, task_id: str, queue: str | None = None) -> str:
    """Return the name of the agent with which `worker` works on a task, such as `claude#7b52`.

    Any other worker's name is returned as it is. `queue` identifies a retry, whose id is arbitrary.

    Why: docs/decisions/team.md#a-started-agent-is-named-after-its-task
    """
    started = STARTED_WORKER.fullmatch(worker or "")
    if not (started and (queue == TEAM_QUEUE or task_id.startswith(DELEGATED_PREFIX))):
        return worker or ""
    base_name = _UNNAMED_BLOCK.sub(r"\1", started[1])
    return f"{base_name}#{task_id[-ID_CHARS:]}"
