"""Find the API keys whose expiry is about to stop a program.

Requests do not record that a key was used. The evidence comes from leases, the event log and the
announcements of workers, and is read only for keys that expire soon.

Why: docs/reference/operations.md#expiry-warnings
"""

from __future__ import annotations

from typing import Final

from tessera.access.grants import Caller
from tessera.access.models import AskExpiringKeys, ExpiringKey, ExpiringKeys
from tessera.access.rows import KeyLifetime, KeyUsage
from tessera.core.canonical_json import json_text
from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.timestamps import format_duration, rfc3339
from tessera.storage.port import Transaction

_DAY_US: Final = DAY_SECONDS * SECOND_US
WARNING_US: Final = 3 * _DAY_US  # before expiry, but at most a third of the key's lifetime
EXPIRED_US: Final = _DAY_US  # how long an expired key is still reported
UNUSED_US: Final = 7 * _DAY_US  # a key that was idle for this long before its warning is abandoned
ACTIVE_US: Final = 3_600 * SECOND_US  # a replaced or short-lived key must have been used this recently
EVENTS_READ_MAX: Final = 100_000
REMEDY: Final = "issue a new key with `tessera keys issue`, put it in the key's file, then revoke the old key"


def expiring_keys(
    tx: Transaction, runtime: Runtime, caller: Caller, request: AskExpiringKeys
) -> ExpiringKeys:
    """List the API keys in use that expire within three days, or expired within the last day.

    An admin sees all such keys. Any other caller sees only its own.
    """
    expiring = in_use(tx, runtime) if caller.admin and not request.own else []
    own_key = _callers_expiring_key(tx, caller)
    if own_key and own_key not in expiring:
        expiring.append(own_key)
    return ExpiringKeys(sorted(expiring, key=lambda key: key.expires_at), caller.key_id)


def in_use(tx: Transaction, runtime: Runtime) -> list[ExpiringKey]:
    """Return the expiring keys that a program still needs, the earliest first."""
    rows: list[KeyUsage] = tx.all(
        "keys_expiring", after=tx.now - EXPIRED_US, until=tx.now + WARNING_US, now=tx.now, margin=_DAY_US // 2
    )
    due = [key for key in rows if _is_in_warning_period(key, tx.now)]
    needed = {key.key_id for key in due if key.has_lease or key.used_at > _use_counts_from(key, tx.now)}
    if others := [key for key in due if key.key_id not in needed and not _is_short_lived(key)]:
        needed |= _in_event_log(tx, others)
    return [_to_model(key, tx.now) for key in due if key.key_id in needed]


def warning_for(tx: Transaction, caller: Caller) -> str | None:
    """Return a warning if the caller's own key expires soon."""
    own_key = _callers_expiring_key(tx, caller)
    return None if own_key is None else own_key.warning


def describe(key_id: str, name: str | None, expires_at: int, now: int) -> str:
    """Describe when a key expires."""
    key = f"API key {name!r} ({key_id})" if name else f"API key {key_id}"
    span = format_duration(abs(expires_at - now) / SECOND_US, units=2)
    when = f"expires in {span}" if now < expires_at else f"expired {span} ago"
    return f"{key} {when}"


def _callers_expiring_key(tx: Transaction, caller: Caller) -> ExpiringKey | None:
    key: KeyLifetime | None = tx.one("key_lifetime", key_id=caller.key_id) if caller.key_id else None
    return _to_model(key, tx.now) if key and _is_in_warning_period(key, tx.now) else None


def _is_in_warning_period(key: KeyLifetime, now: int) -> bool:
    return key.expires_at - now <= min(WARNING_US, (key.expires_at - key.created_at) // 3)


def _is_short_lived(key: KeyLifetime) -> bool:
    return key.expires_at - key.created_at <= _DAY_US


def _use_counts_from(key: KeyUsage, now: int) -> int:
    """Return the time after which a use shows that a key is still needed."""
    if key.replaced_at or _is_short_lived(key):
        return max(key.replaced_at, now - ACTIVE_US)
    return key.expires_at - WARNING_US - UNUSED_US


def _in_event_log(tx: Transaction, keys: list[KeyUsage]) -> set[str]:
    """Return the ids of the keys that recent events show to be in use.

    If there are too many events to rule that out, a key counts as in use until it is replaced.
    """
    unread = tx.one("event_before_latest", count=EVENTS_READ_MAX)
    unread_until = 0 if unread is None else unread.value
    needed = {
        key.key_id for key in keys if not key.replaced_at and unread_until > _use_counts_from(key, tx.now)
    }
    if remaining := {key.key_id: _use_counts_from(key, tx.now) for key in keys if key.key_id not in needed}:
        uses = tx.all("last_events_of_keys", key_ids=json_text(list(remaining)), count=EVENTS_READ_MAX)
        needed |= {use.key_id for use in uses if use.at > remaining[use.key_id]}
    return needed


def _to_model(key: KeyLifetime, now: int) -> ExpiringKey:
    summary = describe(key.key_id, key.name, key.expires_at, now)
    return ExpiringKey(
        key_id=key.key_id,
        name=key.name,
        expires_at=rfc3339(key.expires_at),
        seconds_left=(key.expires_at - now) // SECOND_US,
        summary=summary,
        warning=f"{summary}: {REMEDY}",
    )
