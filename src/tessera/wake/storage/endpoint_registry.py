"""Store operations on endpoints: the agent sessions registered to receive wake-up prompts.

An endpoint is `live`, `stale` (unreachable, but it may return) or ended. Its resume token is the secret with
which its process authenticates later requests. `tx.one`, `tx.all` and `tx.save` run the named statements of
`statements.sql`.
"""

from __future__ import annotations

import hashlib
import hmac
from typing import Any

import msgspec
from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.wake import states
from tessera.wake.errors import EndpointGone, EndpointLive, Forbidden, InvalidRequest, NotFound
from tessera.wake.limits import HEARTBEAT_SECONDS, SECOND_MS, TARGET_BYTES_MAX, TTL_MS
from tessera.wake.protocol import Alias, Detach, Endpoints, Heartbeat, Register
from tessera.wake.storage.rows import EndpointRow
from tessera.wake.storage.store import Transaction


def register(tx: Transaction, request: Register) -> dict[str, Any]:
    """Register an agent session as an endpoint, so that it can receive wake-up prompts.

    If an endpoint with the same name exists but is unreachable (`stale`), it is replaced. A reachable one is
    replaced only if `request.replace` is set.
    """
    target = json_text(request.target)
    if len(target.encode()) > TARGET_BYTES_MAX:
        raise InvalidRequest(f"the `target` field is larger than {TARGET_BYTES_MAX} bytes", field="target")
    old: EndpointRow | None = tx.one("endpoint_named", name=request.name)
    if old is not None and old.state == states.LIVE and not request.replace:
        raise EndpointLive(endpoint_id=old.endpoint_id)
    endpoint_id = tx.runtime.new_id("e_")
    token = tx.runtime.token()
    tx.runtime.crash_point("wake.register.read")
    if old is not None:
        change(tx, old, states.REPLACED, f"replaced by {endpoint_id}")
    owner = request.owner
    add(
        tx,
        EndpointRow(
            endpoint_id=endpoint_id,
            name=request.name,
            kind=request.kind,
            target=target,
            harness=request.harness,
            repos=json_text(sorted(set(request.repos))),
            ack_mode=request.delivery_ack_mode,
            max_attempts=request.delivery_max_attempts,
            ack_timeout_ms=request.ack_timeout_s * SECOND_MS,
            state=states.LIVE,
            reason=None,
            activity="unknown",
            owner_pid=owner.pid if owner else None,
            owner_start=owner.start if owner else None,
            resume_sha256=hash_of(token),
            registered_at=tx.now,
            last_seen=tx.now,
            away_since=None,
        ),
    )
    tx.runtime.crash_point("wake.register.written")
    response = {
        "endpoint_id": endpoint_id,
        "resume_token": token,
        "heartbeat_s": HEARTBEAT_SECONDS,
        "ttl_s": TTL_MS // SECOND_MS,
    }
    return response | ({"replaced": old.endpoint_id} if old is not None else {})


def add(tx: Transaction, row: EndpointRow) -> None:
    """Store a new endpoint and record an `endpoint_registered` event."""
    tx.save("add_endpoint", row)
    tx.write("inherit_aliases", endpoint_id=row.endpoint_id, name=row.name)
    tx.event("endpoint_registered", None, row.endpoint_id)


def set_alias(tx: Transaction, request: Alias) -> dict[str, Any]:
    """Create or replace an alias."""
    if (request.endpoint_id is None) == (request.repo is None):
        raise InvalidRequest("an alias stands for either an endpoint or a repository", field="endpoint_id")
    owner = tx.one("endpoint_named", name=request.name)
    if owner is not None:
        raise EndpointLive("an endpoint has this name: detach it first", endpoint_id=owner.endpoint_id)
    if request.repo is None:
        endpoint(tx, request.endpoint_id)
    tx.save("set_alias", request)
    return msgspec.structs.asdict(request)


def change(tx: Transaction, before: EndpointRow, state: str, reason: str | None) -> EndpointRow:
    """Set the state of an endpoint (registered agent session), and log the change as an event."""
    # Raises `KeyError` if the transition is not allowed.
    (event,) = states.ENDPOINT[before.state, state]
    away_since = None if state == states.LIVE else before.away_since or tx.now
    after = replace(
        before, state=state, reason=reason, away_since=away_since, last_seen=max(tx.now, before.last_seen)
    )
    tx.save("save_endpoint", after)
    tx.event(event, None, before.endpoint_id, json_text({"reason": reason}))
    return after


def set_liveness(tx: Transaction, endpoint_id: str, state: str, reason: str | None) -> None:
    """Record whether a registered agent session is reachable. An ended session stays ended."""
    row: EndpointRow | None = tx.one("endpoint", endpoint_id=endpoint_id)
    if row is not None and row.state not in states.ENDED and row.state != state:
        change(tx, row, state, reason)


def resumed(tx: Transaction, endpoint_id: str, token: str) -> EndpointRow:
    """Mark a registered agent session as live when its process reconnects.

    `token` must be the secret `resume_token` that registration returned.
    """
    row = _authenticate(tx, endpoint_id, token)
    return row if row.state == states.LIVE else change(tx, row, states.LIVE, None)


def heartbeat(tx: Transaction, request: Heartbeat) -> dict[str, Any]:
    """Record a heartbeat from a registered agent session, and return its state, such as `live`.

    Only the last-seen time and activity are updated. A heartbeat does not prove that prompts can reach the
    session, so a `stale` (unreachable) session stays stale.
    """
    row = _authenticate(tx, request.endpoint_id, request.resume_token)
    tx.save(
        "save_endpoint",
        replace(row, last_seen=max(tx.now, row.last_seen), activity=request.activity or row.activity),
    )
    return {"state": row.state}


def detach(tx: Transaction, request: Detach) -> dict[str, Any]:
    """Unregister an agent session by marking it as `detached`. Its wake-up prompts are kept."""
    row = endpoint(tx, request.endpoint_id)
    if request.resume_token is not None:
        _check_token(row, request.resume_token)
    pending = tx.one("pending_on", endpoint_id=row.endpoint_id).value
    if row.state not in states.ENDED:
        row = change(tx, row, states.DETACHED, request.reason or "detached")
    return {"state": row.state, "pending": pending}


def all_stale(tx: Transaction) -> None:
    """Mark the sessions started by `tessera wake run` as `stale` (unreachable) at service start-up.

    Their connections ended when the service stopped. Each session becomes live again when its `wake run`
    process reconnects.
    """
    for row in [row for row in tx.all("open_endpoints") if row.kind == "pty" and row.state == states.LIVE]:
        change(tx, row, states.STALE, "service_restarted")


def serving(tx: Transaction, repo: str, named: str | None = None) -> list[EndpointRow]:
    """Return the live endpoints (agent sessions) that can receive wake-up prompts for `repo`.

    Sessions that the user registered are preferred. Sessions that the service found automatically are
    returned only if there are no others. If the caller asks for a specific session (`named`), this preference
    is skipped and both kinds are returned, including sessions that take mail but no tasks.
    """
    live = [row for row in tx.all("open_endpoints") if row.state == states.LIVE and repo in row.repo_names]
    if named is not None:
        return live
    registered = [row for row in live if row.kind != states.FOUND_KIND]
    return registered or [row for row in live if states.MAIL_ONLY not in msgspec.json.decode(row.target)]


def listed(tx: Transaction, request: Endpoints) -> dict[str, Any]:
    """List the endpoints (registered agent sessions) that match the request's filters.

    When asked for one repository's live sessions, prefer manually registered ones. Automatically discovered
    sessions are listed only if there are no others.
    """
    if request.live and request.repo is not None and request.endpoint_id is None:
        return {"endpoints": [_to_json(tx, row) for row in serving(tx, request.repo)]}
    rows = [
        row
        for row in tx.all(
            "open_endpoints" if request.live and request.endpoint_id is None else "all_endpoints"
        )
        if (request.endpoint_id in (None, row.endpoint_id))
        and (request.live is None or request.live == (row.state == states.LIVE))
        and (request.repo is None or request.repo in row.repo_names)
    ]
    return {"endpoints": [_to_json(tx, row) for row in rows]}


def _to_json(tx: Transaction, row: EndpointRow) -> dict[str, Any]:
    leased = tx.one("leased_on", endpoint_id=row.endpoint_id)
    return {
        "endpoint_id": row.endpoint_id,
        "name": row.name,
        "aliases": [
            alias.value for alias in tx.all("aliases_of", endpoint_id=row.endpoint_id, repos=row.repos)
        ],
        "kind": row.kind,
        "harness": row.harness,
        "repos": row.repo_names,
        "target": msgspec.json.decode(row.target),
        "state": row.state,
        "live": row.state == states.LIVE,
        "live_reason": row.reason,
        "activity": row.activity,
        "delivery_ack_mode": row.ack_mode,
        "delivery_max_attempts": row.max_attempts,
        "ack_timeout_s": row.ack_timeout_ms // SECOND_MS,
        "registered_at": row.registered_at,
        "last_seen": row.last_seen,
        "in_flight": leased.message_id if leased else None,
        "pending": tx.one("pending_on", endpoint_id=row.endpoint_id).value,
    }


def endpoint(tx: Transaction, endpoint_id: str | None) -> EndpointRow:
    """Return the endpoint (registered agent session) with this id, or raise `NotFound`."""
    row: EndpointRow | None = tx.one("endpoint", endpoint_id=endpoint_id)
    if row is None:
        raise NotFound(
            "no agent session has this endpoint id: see `tessera wake endpoints`", endpoint_id=endpoint_id
        )
    return row


def _authenticate(tx: Transaction, endpoint_id: str, token: str) -> EndpointRow:
    row = endpoint(tx, endpoint_id)
    _check_token(row, token)
    if row.state in states.ENDED:
        raise EndpointGone(state=row.state)
    return row


def _check_token(row: EndpointRow, token: str) -> None:
    if not hmac.compare_digest(row.resume_sha256, hash_of(token)):
        raise Forbidden(
            "wrong `resume_token`: pass the value that `register` returned for this agent session"
        )


def hash_of(token: str) -> str:
    """Hash the secret that a session uses to resume its registration. Only the hash is stored."""
    return hashlib.sha256(token.encode()).hexdigest()
