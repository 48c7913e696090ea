"""The format of claim messages, the log entries with which agents claim tasks.

The log may be public, so none of the twelve fields can contain user text. The idempotency key and the
workspace, queue, role, task and agent ids appear only as commitments: hashes keyed with the workspace's
secret. Without the secret, a reader of the log cannot recover even a short id by guessing, or tell that two
workspaces use the same id. The other fields are the message type, numbers, a timestamp and a random claim id.

The message has one exact encoding, so that all readers agree.
"""

from __future__ import annotations

import hmac
import re
from functools import lru_cache
from typing import Final, Literal

import msgspec

from tessera.core.errors import InvalidRequest
from tessera.core.limits import INTEGER_MAX, TOPIC_MESSAGE_BYTES_MAX

TYPE: Final = "lite_claim_v1"
VERSION: Final = 1
SECRET_BYTES_MIN: Final = 16

Kind = Literal["workspace", "queue", "role", "agent", "task", "idempotency", "topic"]

_COMMITMENT = "[0-9a-f]{64}"
_NUMBER = "[1-9][0-9]{0,15}"  # `decode` also enforces INTEGER_MAX
_FORMS: Final = {  # the pattern of each field's value, in message order
    "type": f'"{TYPE}"',
    "version": f"{VERSION}",
    "claim_id": '"(clm_[0-9a-f]{8,40})"',
    "workspace": f'"({_COMMITMENT})"',
    "queue": f'"({_COMMITMENT})"',
    "role": f'"({_COMMITMENT})"',
    "task": f'"({_COMMITMENT})"',
    "agent": f'"({_COMMITMENT})"',
    "fencing_token": f"({_NUMBER})",
    "lease_seconds": f"({_NUMBER})",
    "idempotency_sha256": f'"({_COMMITMENT})"',
    "created_at": '"([0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}\\.[0-9]{6}Z)"',
}
_MESSAGE = re.compile(r"\{" + ",".join(f'"{name}":{form}' for name, form in _FORMS.items()) + r"\}")


class LiteClaim(msgspec.Struct, frozen=True, gc=False):
    """An agent's request for a task, as written to the shared log that decides who asked first.

    Do not reorder the fields. They are encoded in this order, and readers of the log reject any other order.
    """

    claim_id: str
    workspace: str
    queue: str
    role: str
    task: str
    agent: str
    fencing_token: int  # the token that the lease will have if the claim wins
    lease_seconds: int
    idempotency_sha256: str
    created_at: str  # by the sender's clock


class Commitments:
    """Replaces ids with keyed hashes (commitments), so that claims can be logged in public.

    A commitment is the hex HMAC-SHA-256 of an id, keyed with the workspace's secret. The kind of id is hashed
    too, so an agent and a task with the same name get unrelated commitments.
    """

    def __init__(self, secret: bytes) -> None:
        if len(secret) < SECRET_BYTES_MIN:
            raise ValueError(f"a workspace's secret must have at least {SECRET_BYTES_MIN} bytes")
        self._secret = secret

    def of(self, kind: Kind, name: str) -> str:
        """Return the keyed hash of `name`. `kind` says what `name` identifies, such as "agent"."""
        return _commitment(self._secret, kind, name)

    def topic(self, role_id: str) -> str:
        """Derive the id of the local log in which agents with the role `role_id` claim tasks.

        The id is stable, and looks like a topic id on the Hedera ledger, such as `0.0.1234`.
        """
        return f"0.0.{int(self.of('topic', role_id)[:12], 16)}"


@lru_cache(maxsize=16_384)
def _commitment(secret: bytes, kind: str, name: str) -> str:
    return hmac.digest(secret, f"{TYPE}\0{kind}\0{name}".encode(), "sha256").hex()


def claim_message(
    commitments: Commitments,
    *,
    claim_id: str,
    workspace_id: str,
    queue_id: str,
    role_id: str,
    task_id: str,
    agent_id: str,
    fencing_token: int,
    lease_seconds: int,
    idempotency_key: str,
    created_at: str,
) -> bytes:
    """Build and encode the log message that announces an agent's claim on a task.

    Raises `InvalidRequest` if a value does not fit the message format.
    """
    return encode(
        LiteClaim(
            claim_id=claim_id,
            workspace=commitments.of("workspace", workspace_id),
            queue=commitments.of("queue", queue_id),
            role=commitments.of("role", role_id),
            task=commitments.of("task", task_id),
            agent=commitments.of("agent", agent_id),
            fencing_token=fencing_token,
            lease_seconds=lease_seconds,
            idempotency_sha256=commitments.of("idempotency", idempotency_key),
            created_at=created_at,
        )
    )


def encode(claim: LiteClaim) -> bytes:
    """Encode a claim as canonical bytes, the only encoding that `decode` accepts.

    Raises `InvalidRequest` if a value does not fit the format. The error does not include the value.
    """
    fields = {"type": TYPE, "version": VERSION, **msgspec.structs.asdict(claim)}
    message = msgspec.json.encode(fields)
    if decode(message) is None:
        raise InvalidRequest(
            "cannot encode the task claim, because a field is malformed or out of range: check the claim "
            "id, hashes, fencing token, lease duration and timestamp"
        )
    return message


def decode(message: bytes) -> LiteClaim | None:
    """Decode a claim message, or return None if the bytes are not exactly in the required format.

    A message is invalid if it has unknown, missing, repeated or reordered fields. It is also invalid if it
    contains whitespace, encodes a value in a non-canonical way, or exceeds `TOPIC_MESSAGE_BYTES_MAX`.
    """
    match = _MESSAGE.fullmatch(message.decode("ascii", "replace"))
    if match is None or len(message) > TOPIC_MESSAGE_BYTES_MAX:
        return None
    claim_id, workspace, queue, role, task, agent, token, seconds, key, created_at = match.groups()
    fencing_token = int(token)
    lease_seconds = int(seconds)
    if fencing_token > INTEGER_MAX or lease_seconds > INTEGER_MAX:
        return None
    return LiteClaim(
        claim_id, workspace, queue, role, task, agent, fencing_token, lease_seconds, key, created_at
    )
