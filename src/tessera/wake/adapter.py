"""A wake client for coordination engines: external systems that direct the work of agents."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from msgspec import Struct, convert

from tessera.wake.client import Client

CLIENT_ID = "coordination-engine"


class WakeRequest(Struct, frozen=True):
    """A request to wake the agent working in a repository.

    Attributes:
        target_repo: The repository's name in gita's registry.
        prompt: The text to deliver, up to 8 KiB of UTF-8.
        lease_id: The caller's lease id, used as the idempotency key.
        trigger_id: The id of the event that caused the wake, stored as the correlation id.
        endpoint_id: The endpoint to use. Required if the repository has several live endpoints.
        metadata: JSON to store with the wake. `lease_id` and `trigger_id` are added to it, and the total is
            limited to 4 KiB.
    """

    target_repo: str
    prompt: str
    lease_id: str
    trigger_id: str
    endpoint_id: str | None = None
    metadata: dict[str, Any] = {}


class WakeReceipt(Struct, frozen=True):
    """Confirmation that a wake is durably stored. It does not prove that the agent has read it.

    Attributes:
        message_id: The wake's id.
        endpoint_id: The endpoint that the wake is assigned to.
        state: `pending`, `awaiting_ack`, `injected`, `acknowledged` or `failed`.
        deduplicated: True if the request repeated an earlier one, so no new wake was created.
        rebound: True if this request moved the wake from an ended endpoint to a live one.
        deferred_reason: Why a repeated wake is still waiting, such as `endpoint_detached`.
    """

    message_id: str
    endpoint_id: str
    state: str
    deduplicated: bool
    rebound: bool
    deferred_reason: str | None = None


class CoordinationEngineAdapter:
    """A client that sends idempotent wakes on behalf of a coordination engine.

    Args:
        socket: The path of the wake service's socket. Defaults to the current user's socket.
    """

    def __init__(self, socket: str | Path | None = None) -> None:
        self._path = socket

    def wake(self, request: WakeRequest) -> WakeReceipt:
        """Queue a wake for exactly one live endpoint of the repository.

        Repeating a request returns the same wake. If that wake's endpoint has ended and exactly one other is
        live, the wake moves there.

        Args:
            request: The repository, prompt and ids of the wake.

        Returns:
            A receipt for the stored wake.

        Raises:
            Unavailable: No endpoint is live. No wake was created.
            AmbiguousEndpoint: Several endpoints are live and the request names none. No wake was created.
            WakeError: The request failed for another reason, given by `code`, such as `no_service`,
                `unknown_repo` or `idempotency_conflict`.
        """
        response = Client(self._path).call(
            "send",
            client_id=CLIENT_ID,
            idempotency_key=request.lease_id,
            correlation_id=request.trigger_id,
            sender_repo=CLIENT_ID,
            target_repo=request.target_repo,
            endpoint_id=request.endpoint_id,
            provenance="coordination_engine",
            body=request.prompt,
            metadata={**request.metadata, "lease_id": request.lease_id, "trigger_id": request.trigger_id},
        )
        return convert(response, WakeReceipt)
