"""The allowed state transitions of wake-up prompts and endpoints (registered agent sessions).

`storage/transitions.py` computes the new rows. docs/reference/states.md is generated from these tables.
"""

from dataclasses import dataclass
from typing import Final

# States of a wake. `INJECTED` means written to an agent that does not have to acknowledge it.
PENDING: Final = "pending"
AWAITING_ACK: Final = "awaiting_ack"
INJECTED: Final = "injected"
ACKNOWLEDGED: Final = "acknowledged"
FAILED: Final = "failed"

WITHDRAWN: Final = "withdrawn"  # An event and a failure reason. The protocol has no such state.


NEW: Final = None

# (from, to) -> the events that can record the transition.
DELIVERY: Final[dict[tuple[str | None, str], frozenset[str]]] = {
    (NEW, PENDING): frozenset({"admitted"}),
    (PENDING, PENDING): frozenset({"deferred", "claimed", "attempt_failed", "rebound"}),
    (PENDING, AWAITING_ACK): frozenset({"awaiting_ack"}),
    (PENDING, INJECTED): frozenset({"injected"}),
    (PENDING, FAILED): frozenset({"attempt_failed", WITHDRAWN}),
    (PENDING, ACKNOWLEDGED): frozenset({"acknowledged"}),
    (AWAITING_ACK, PENDING): frozenset({"attempt_failed", "rebound"}),
    (AWAITING_ACK, FAILED): frozenset({"attempt_failed", WITHDRAWN}),
    (AWAITING_ACK, ACKNOWLEDGED): frozenset({"acknowledged"}),
    (INJECTED, ACKNOWLEDGED): frozenset({"acknowledged"}),
    (FAILED, ACKNOWLEDGED): frozenset({"acknowledged"}),
    (FAILED, FAILED): frozenset({"rebound"}),
    (FAILED, PENDING): frozenset({"retried"}),
}

MAIL_ONLY: Final = "mail_only"  # A key in an endpoint's `target`: it gets only wakes addressed to it.
FOUND_KIND: Final = "session"  # Endpoint kind for a session that the service discovered.
# States of an endpoint.
LIVE: Final = "live"
STALE: Final = "stale"  # Its connection or agent is unreachable but may return.
GONE: Final = "gone"
DETACHED: Final = "detached"
REPLACED: Final = "replaced"
ENDED: Final = frozenset({GONE, DETACHED, REPLACED})

ENDPOINT: Final[dict[tuple[str | None, str], frozenset[str]]] = {
    (NEW, LIVE): frozenset({"endpoint_registered"}),
    (LIVE, STALE): frozenset({"endpoint_stale"}),
    (STALE, LIVE): frozenset({"endpoint_live"}),
    (LIVE, GONE): frozenset({"endpoint_gone"}),
    (STALE, GONE): frozenset({"endpoint_gone"}),
    (LIVE, DETACHED): frozenset({"endpoint_detached"}),
    (STALE, DETACHED): frozenset({"endpoint_detached"}),
    (LIVE, REPLACED): frozenset({"endpoint_replaced"}),
    (STALE, REPLACED): frozenset({"endpoint_replaced"}),
}


# Reasons why an endpoint cannot be written to right now.
USER_TYPING: Final = "user_typing"
DRAFT: Final = "draft"
BUSY: Final = "busy"
IN_BACKGROUND: Final = "in_background"
BLOCKED: Final = "blocked"
# Waiting for a user or for the end of a turn never counts as an attempt.
HUMAN: Final = frozenset({USER_TYPING, DRAFT, BUSY, BLOCKED})

# Outcomes of one delivery attempt.
WRITTEN: Final = "written"
NOT_READY: Final = "not_ready"  # Nothing was typed.
STAGED: Final = "staged"  # The text may be in the input box, but Enter was withheld or ignored.
LOST: Final = "gone"
OUTCOMES: Final = (WRITTEN, NOT_READY, STAGED, LOST)


@dataclass(frozen=True, slots=True)
class Result:
    """The outcome of one attempt to deliver a wake-up prompt to an agent.

    `outcome` is one of `OUTCOMES`. `reason` gives details, such as why the attempt failed.
    """

    outcome: str
    reason: str | None = None
