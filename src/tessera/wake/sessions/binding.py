"""Assign each discovered agent session an endpoint: a stored destination for wake-up prompts."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.wake import states
from tessera.wake.limits import ATTEMPTS_DEFAULT, SECOND_MS, SESSION_ACK_SECONDS
from tessera.wake.sessions.session import Found, Session
from tessera.wake.storage import deliveries, endpoint_registry, transitions
from tessera.wake.storage.rows import EndpointRow, MessageRow
from tessera.wake.storage.store import Transaction
from tessera.wake.system.processes import is_running

# The fields of a session that its endpoint stores as its target.
_TARGET_FIELDS = ("program", "session_id", "pid", "started", "home", "folder")
# Nothing is typed after a move to the background, because the terminal may then show any conversation.
_HAS_INBOX = ("", states.IN_BACKGROUND)


class _Step(NamedTuple):
    """The pending database changes that give one agent session a destination for wake-up prompts.

    `bind` finishes all its reads before it applies these changes.
    """

    endpoint: EndpointRow
    before: EndpointRow | None  # The stored row, or None for a new endpoint.
    ending: list[EndpointRow]
    moving: list[MessageRow]


def bind(tx: Transaction, found: Iterable[Found]) -> dict[str, str]:
    """Give each discovered agent session an endpoint (a stored destination for wake-up prompts).

    Return the endpoint ids, keyed by session name. A session in a terminal that the user registered reuses
    that terminal's endpoint. No endpoint is created for a session that cannot accept messages, runs outside
    the known repositories, or was unregistered by the user.

    When a session's endpoint changes, its waiting prompts are moved too, unless the agent may already have
    seen them. A prompt that is being delivered is moved by a later call.
    """
    # Of several sessions in one terminal, the outermost comes first.
    found = sorted(found, key=lambda entry: len(entry.ancestry))
    names = {entry.session.name for entry in found}
    rows: list[EndpointRow] = tx.all("open_endpoints")
    attached = [row for row in rows if row.kind != states.FOUND_KIND]
    discovered = [row for row in rows if row.kind == states.FOUND_KIND]
    ended: list[EndpointRow] = tx.all("ended_with_wakes")
    bound: dict[str, str] = {}
    steps: list[_Step] = []
    for entry in found:
        session = entry.session
        earlier = [
            row
            for row in discovered
            if row.name == session.name or (row.name not in names and _continues(session, row))
        ]
        left = [row for row in ended if row.name == session.name]
        terminal = _terminal(entry, attached)
        if terminal is not None:
            takes_messages = session.trouble in _HAS_INBOX and _may_take_messages(terminal, session)
            if takes_messages and terminal.endpoint_id not in bound.values():
                bound[session.name] = terminal.endpoint_id
                earlier += left
            step = _step(tx, session, terminal, terminal, earlier)
        elif session.trouble or entry.repo is None:
            continue
        else:
            same = next((row for row in earlier if _is_process(row, session)), None)
            if same is not None and same.repo_names != [entry.repo]:
                same = None
            if same is None:
                last: EndpointRow | None = tx.one("endpoint_last_named", name=session.name)
                if last is not None and last.state == states.DETACHED and _is_process(last, session):
                    continue
            endpoint = _endpoint(tx, session, entry.repo, same)
            bound[session.name] = endpoint.endpoint_id
            step = _step(tx, session, endpoint, same, earlier + left)
        discovered = [row for row in discovered if row not in earlier]
        steps.append(step)
    for step in steps:
        _write(tx, step)
    return bound


def _terminal(found: Found, attached: list[EndpointRow]) -> EndpointRow | None:
    """Return the registered terminal in `attached` that an agent session runs in, or None.

    A terminal matches if its process is the session's process or an ancestor of it. The nearest match wins.
    If there is none, a terminal with the same name as the session is used.
    """
    by_process = {_process_of(row): row for row in attached}
    nearest = next((by_process[pid] for pid in found.ancestry if pid in by_process), None)
    return nearest or next((row for row in attached if row.name == found.session.name), None)


def _process_of(row: EndpointRow) -> int | None:
    if row.kind == "tmux":
        pid = msgspec.json.decode(row.target).get("pane_pid", "")
        return int(pid) if str(pid).isdigit() else None
    return row.owner_pid


def _may_take_messages(terminal: EndpointRow, session: Session) -> bool:
    """Return True if wake-up prompts addressed to `terminal` may go through `session`'s API instead.

    Return False if the user chose a specific command or file for delivery.
    """
    return terminal.kind in ("tmux", "pty") or terminal.name == session.name


def _continues(session: Session, row: EndpointRow) -> bool:
    """Return True if a session takes the place of an endpoint's, which was cleared or has moved."""
    if row.name == f"{session.program} {session.moved_from}":
        return True
    return session.place != "editor" and _is_process(row, session)


def _is_process(row: EndpointRow, session: Session) -> bool:
    return row.owner_pid == session.pid and (
        row.owner_start == session.started or is_running(session.pid, row.owner_start)
    )


def _endpoint(tx: Transaction, session: Session, repo: str, same: EndpointRow | None) -> EndpointRow:
    """Build the database row that registers a discovered agent session for wake-up prompts.

    `same` is the existing row for the session's process, if any. It is copied with a new name and target, and
    keeps its id.
    """
    fields = {name: getattr(session, name) for name in _TARGET_FIELDS}
    if session.is_mail_only:
        fields[states.MAIL_ONLY] = True
    target = json_text(fields)
    if same is not None:
        return replace(same, name=session.name, target=target)
    return EndpointRow(
        endpoint_id=tx.runtime.new_id("e_"),
        name=session.name,
        kind=states.FOUND_KIND,
        target=target,
        harness=session.program,
        repos=json_text([repo]),
        ack_mode="acknowledged",
        max_attempts=ATTEMPTS_DEFAULT,
        ack_timeout_ms=SESSION_ACK_SECONDS * SECOND_MS,
        state=states.LIVE,
        reason=None,
        activity="unknown",
        owner_pid=session.pid,
        owner_start=session.started,
        resume_sha256=endpoint_registry.hash_of(tx.runtime.token()),
        registered_at=tx.now,
        last_seen=tx.now,
        away_since=None,
    )


def _step(
    tx: Transaction,
    session: Session,
    endpoint: EndpointRow,
    before: EndpointRow | None,
    earlier: list[EndpointRow],
) -> _Step:
    ending = [row for row in earlier if row.endpoint_id != endpoint.endpoint_id]
    repos = endpoint.repo_names
    moving = [
        message
        for row in ending
        for message in tx.all("unfinished_on", endpoint_id=row.endpoint_id)
        if message.target_repo in repos and (message.total_attempts == 0 or not _is_process(row, session))
    ]
    return _Step(endpoint, before, ending, moving)


def _write(tx: Transaction, step: _Step) -> None:
    """Save an agent session's endpoint (its stored destination for wake-up prompts).

    The old endpoints in `step.ending` are marked as replaced. The prompts in `step.moving` are redirected to
    `step.endpoint`.
    """
    endpoint_id = step.endpoint.endpoint_id
    for row in step.ending:
        if row.state not in states.ENDED:
            endpoint_registry.change(tx, row, states.REPLACED, f"replaced by {endpoint_id}")
    if step.before is None:
        endpoint_registry.add(tx, step.endpoint)
    elif step.before != step.endpoint:
        tx.save("rename_endpoint", step.endpoint)
    for message in step.moving:
        moved = transitions.rebound(message, tx.now, step.endpoint)
        deliveries.change(tx, message, moved, "rebound", previous=message.endpoint_id)
