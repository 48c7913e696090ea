"""The rules of lite claims: which agents may claim a task, and which of them gets it.

Agents append their claims to a shared log, and the earliest valid claim wins. Only the log is consulted, so
every reader reaches the same result.

A task can be leased many times, so each claim names the task's next fencing token. Claims with the same task
and token are rivals, and form a "contest". An old claim therefore cannot win a later lease.

A claim is valid only if it is well-formed, has a trusted sender and arrived in one piece. It must also reach
the log within `CLAIM_MESSAGE_SECONDS_MAX` of its creation. A late claim can never win, so it can be abandoned
safely.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Final, Literal

from msgspec import Struct

from tessera.claims.claim_message import LiteClaim, decode
from tessera.claims.models import TopicMessage
from tessera.claims.running_hash import SECOND_NS, nanoseconds
from tessera.core.timestamps import instant_us

# The states of a stored claim: in progress, won, lost to a rival, or ended for another reason.
RESERVED, CLAIMED, MISSED, VOID = range(4)
CLAIM_STATES: Final = ("reserved", "claimed", "missed", "void")
CLAIM_MESSAGE_SECONDS_MAX: Final = 180  # a claim message that takes longer to reach the log can never win
Contest = tuple[str, int]  # the task's hashed id (its commitment) and the fencing token
_LATE_NS = CLAIM_MESSAGE_SECONDS_MAX * SECOND_NS


def eligible_roles(assigned: Collection[str], requested: Sequence[str] | None) -> frozenset[str]:
    """Return the roles under which an agent may claim tasks.

    These are the `assigned` roles. If `requested` is not None, only roles that are in both are returned.
    """
    return frozenset(assigned) if requested is None else frozenset(assigned) & frozenset(requested)


def unmet_requirement(
    role_id: str, needed: Collection[str], roles: Collection[str], capabilities: Collection[str]
) -> Literal["role_not_assigned", "missing_capability"] | None:
    """Return the reason why an agent is not eligible for a task, or None if it is eligible."""
    if role_id not in roles:
        return "role_not_assigned"
    return None if set(needed) <= set(capabilities) else "missing_capability"


class Won(Struct, frozen=True, gc=False):
    """The earliest claim on a task, with its position in the log that agents write their claims to."""

    claim: LiteClaim
    sequence_number: int


def claim_of(row: TopicMessage, trusted: Collection[str]) -> LiteClaim | None:
    """Decode a log message as an agent's claim on a task.

    Return None if the message is malformed, was split into chunks, or has a sender that is not in `trusted`.
    Also return None if the message took longer than `CLAIM_MESSAGE_SECONDS_MAX` to reach the log.
    """
    if row.payer_account_id not in trusted:
        return None
    if row.chunk_info is not None and row.chunk_info.total != 1:
        return None
    claim = decode(row.message)
    return None if claim is None or _came_late(claim, row) else claim


class Winners:
    """Tracks the winner of each race to claim a task. The lowest sequence number wins.

    A task can be leased several times, so a race is identified by `(task, fencing_token)`. Claims can be
    added in any order and more than once.
    """

    def __init__(self) -> None:
        self.found: dict[Contest, Won] = {}

    def see(self, sequence_number: int, claim: LiteClaim) -> bool:
        """Record a valid claim. Return True if it is the earliest so far for its task and fencing token."""
        contest = (claim.task, claim.fencing_token)
        best = self.found.get(contest)
        if best is not None and best.sequence_number <= sequence_number:
            return best.sequence_number == sequence_number
        self.found[contest] = Won(claim, sequence_number)
        return True


def winners(rows: Iterable[TopicMessage], trusted: Collection[str]) -> dict[Contest, Won]:
    """Find who won each race to claim a task, keyed by `(hashed task id, fencing token)`.

    The log entries in `rows` may be unordered or repeated. Entries from senders not in `trusted` are ignored.
    """
    tracker = Winners()
    for row in rows:
        claim = claim_of(row, trusted)
        if claim is not None:
            tracker.see(row.sequence_number, claim)
    return tracker.found


def winner(
    rows: Iterable[TopicMessage], trusted: Collection[str], task: str, fencing_token: int
) -> Won | None:
    """Find the claim that came first for one lease on a task, or return None.

    `task` (the hashed task id) and `fencing_token` identify the lease. `rows` are log entries. They must have
    no gaps, and must start at or before the first claim for this lease.

    Entries are ignored if they are malformed, come from a sender outside `trusted`, or took longer than
    `CLAIM_MESSAGE_SECONDS_MAX` to reach the log.
    """
    commitment = task.encode()  # rows without this commitment need not be decoded
    return winners((row for row in rows if commitment in row.message), trusted).get((task, fencing_token))


def _came_late(claim: LiteClaim, row: TopicMessage) -> bool:
    try:
        created_ns = instant_us(claim.created_at) * 1_000
        return nanoseconds(row.consensus_timestamp) - created_ns > _LATE_NS
    except ValueError:  # an impossible date or a malformed row
        return True
