"""A client that lets an external orchestrator send wake-up prompts to agents."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from msgspec import Struct, convert

from tessera.wake.client import Client

CLIENT_ID = "coordination-engine"


class WakeRequest(Struct, frozen=True):
    """A request to send a wake-up prompt to the agent working in a repository.

    Attributes:
        target_repo: The repository's name in `gita`, a command-line tool that manages git repositories.
        prompt: The text to deliver, up to 8 KiB of UTF-8.
        lease_id: The idempotency key. It is chosen by the caller, and unrelated to task leases.
        trigger_id: The id of the event that caused the prompt, stored as the correlation id.
        endpoint_id: The registered agent session to deliver to. Required if the repository has several.
        metadata: JSON to store with the prompt. `lease_id` and `trigger_id` are added to it, and the total is
            limited to 4 KiB.
    """

    target_repo: str
    prompt: str
    lease_id: str
    trigger_id: str
    endpoint_id: str | None = None
    metadata: dict[str, Any] = {}


class WakeReceipt(Struct, frozen=True):
    """The result of queuing a wake-up prompt: it is durably stored, but may not have been read yet.

    Attributes:
        message_id: The prompt's id.
        endpoint_id: The registered agent session that the prompt is assigned to.
        state: `pending` (not delivered yet), `awaiting_ack` (delivered, and the agent has yet to
            acknowledge it), `injected` (delivered, and needs no acknowledgement), `acknowledged` or
            `failed`.
        deduplicated: True if the request repeated an earlier one, so no new prompt was stored.
        rebound: True if this request reassigned the prompt from an ended session to a live one.
        deferred_reason: If `deduplicated`, why the earlier prompt is still waiting, such as
            `endpoint_detached`.
    """

    message_id: str
    endpoint_id: str
    state: str
    deduplicated: bool
    rebound: bool
    deferred_reason: str | None = None


class CoordinationEngineAdapter:
    """A client that lets an external orchestrator send wake-up prompts to running agents.

    Args:
        socket: The path of the wake service's socket. Defaults to the current user's socket.
    """

    def __init__(self, socket: str | Path | None = None) -> None:
        self._path = socket

    def wake(self, request: WakeRequest) -> WakeReceipt:
        """Queue a wake-up prompt for the agent session that is running in a repository.

        Repeating a request returns the stored prompt instead of creating another. If that prompt's session
        has ended and exactly one other session is live, the prompt is reassigned to the live session.

        Args:
            request: The repository, the prompt's text and an idempotency key.

        Returns:
            A receipt for the stored prompt.

        Raises:
            Unavailable: No session is live. Nothing was stored.
            AmbiguousEndpoint: Several sessions are live and `request.endpoint_id` does not choose one.
                Nothing was stored.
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
