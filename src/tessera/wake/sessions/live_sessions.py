"""Find the running agent sessions, and assign each an endpoint: a stored destination for wake-up prompts.

Sessions are found through the agent programs' configuration directories, and matched to a repository by their
working directory. Each session is then registered, unless the user has already registered its terminal.
A joined session, one that works on a queue's tasks, announces itself in a file (see `presence.py`), so it is
found even without a terminal. `home` is an agent program's configuration directory.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from tessera.core.canonical_json import json_text
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.wake import states
from tessera.wake.delay_reasons import explained
from tessera.wake.gita import Registry
from tessera.wake.limits import ATTEMPTS_DEFAULT, SECOND_MS, SESSION_ACK_SECONDS
from tessera.wake.presence import Member, Presence
from tessera.wake.processes import is_running
from tessera.wake.sessions import claude, codex, opencode, running_programs
from tessera.wake.sessions.session import Found, Program, Session
from tessera.wake.storage import deliveries, endpoint_registry, transitions
from tessera.wake.storage.rows import EndpointRow, MessageRow
from tessera.wake.storage.store import Transaction

PROGRAMS: Final[Mapping[str, Program]] = {
    claude.PROGRAM: claude,
    codex.PROGRAM: codex,
    opencode.PROGRAM: opencode,
}
log = get_logger("tessera.wake")
SCAN_SECONDS_MAX: Final = 1.0  # Maximum time that `scan_briefly` waits for a scan.
Run = Callable[..., Awaitable[Any]]
# The fields of a session that its endpoint stores as its target.
_TARGET_FIELDS = ("program", "session_id", "pid", "started", "home", "folder")
# The values of `Session.trouble` for which prompts go to the session, and are not typed into its terminal.
# After a move to the background, the terminal may show any conversation.
_HAS_INBOX = ("", states.IN_BACKGROUND)


def homes_of(name: str, program: Program, environ: Mapping[str, str]) -> set[Path]:
    """Return the configuration directories of an agent program.

    By default, they are taken from `environ` and from the environments of the program's running processes. To
    use only `environ`, set the variable `TESSERA_WAKE_FIND` to `own`. To get no directories, set it to
    `none`.
    """
    mode = environ.get("TESSERA_WAKE_FIND", "all")
    if mode == "none":
        return set()
    processes = running_programs.processes(name) if mode != "own" else []
    environments = [environ, *(running_programs.environment(process) for process in processes)]
    return {program.home_of(entry) for entry in environments if entry}


class LiveSessions:
    """Finds and tracks the running agent sessions of the current user.

    Args:
        run: A callback that runs a function in a database transaction.
        run_blocking: A callback that runs a blocking function on the database's thread.
    """

    def __init__(
        self,
        run: Run,
        run_blocking: Run,
        registry: Registry,
        runtime: Runtime,
        presence: Presence,
        programs: Mapping[str, Program] = PROGRAMS,
    ) -> None:
        self.programs = programs
        self._run = run
        self._run_blocking = run_blocking
        self._registry = registry
        self._runtime = runtime
        self._presence = presence
        self._reported_homes: dict[str, set[Path]] = {name: set() for name in programs}
        self._scanned_us: int | None = None
        self._scan_lock = asyncio.Lock()
        self._background_scan: asyncio.Task[None] | None = None  # The scan started by `scan_briefly`.
        self._found: dict[str, Found] = {}  # By session name.
        self._endpoints: dict[str, str] = {}  # Session name -> endpoint id.

    def add_home(self, program: str, home: Path) -> None:
        """Also search the agent configuration directory `home` for sessions from now on.

        Call this when an agent reports that it uses a non-default directory.
        """
        homes = self._reported_homes.get(program)
        if homes is not None and home not in homes:
            homes.add(home)
            self._scanned_us = None

    async def scan(self, age_us: int) -> None:
        """Discover the running agent sessions, unless the last scan is less than `age_us` old."""
        async with self._scan_lock:
            now = self._runtime.elapsed_us()
            if self._scanned_us is not None and now - self._scanned_us < age_us:
                return
            self._scanned_us = now
            found = await asyncio.to_thread(self._find)
            with_repos = await self._run_blocking(self._with_repositories, found)
            self._found = {entry.session.name: entry for entry in with_repos}
            self._endpoints = await self._run(bind, with_repos)

    async def scan_briefly(self, age_us: int) -> None:
        """Start a scan for sessions and wait for it briefly. A slow scan finishes in the background.

        An unresponsive agent, such as a suspended process, therefore cannot block the caller. Until the scan
        finishes, the caller sees the results of the previous scan.
        """
        if self._background_scan is not None and not self._background_scan.done():
            return
        self._background_scan = asyncio.create_task(self.scan(age_us))
        await asyncio.wait({self._background_scan}, timeout=SCAN_SECONDS_MAX)
        if self._background_scan.done():
            self._background_scan.result()

    async def close(self) -> None:
        """Wait for any background scan to finish."""
        if self._background_scan is not None:
            await asyncio.wait({self._background_scan})

    def of_endpoint(self, endpoint_id: str) -> Session | None:
        """Return the running agent session that is registered under `endpoint_id`, or None."""
        name = next((name for name, bound in self._endpoints.items() if bound == endpoint_id), None)
        return None if name is None or name not in self._found else self._found[name].session

    def endpoint_of(self, program: str, session_id: str) -> str | None:
        """Return the id under which an agent session is registered for wake-up prompts, or None."""
        return self._endpoints.get(f"{program} {session_id}")

    async def refreshed(self, session: Session) -> Session | None:
        """Return a session's current state, or None if it has ended."""
        program = self.programs[session.program]
        sessions = await asyncio.to_thread(program.in_process, Path(session.home), session.pid)
        current = next((entry for entry in sessions if entry.name == session.name), None)
        return current and replace(current, conversation=session.conversation)

    def troubles(self, repo: str) -> str:
        """Describe why agent sessions in `repo` cannot receive wake-up prompts, or return ""."""
        return " ".join(
            f"{entry.session.program} in {entry.session.folder}: {explained(entry.session.trouble)}"
            for entry in self._found.values()
            if entry.repo == repo and entry.session.trouble
        )

    def to_json(self) -> list[dict[str, Any]]:
        """Return all discovered sessions as JSON objects."""
        return [
            {
                "program": entry.session.program,
                "session_id": entry.session.session_id,
                "pid": entry.session.pid,
                "folder": entry.session.folder,
                "home": entry.session.home,
                "version": entry.session.version,
                "status": entry.session.status,
                "trouble": entry.session.trouble or None,
                "repo": entry.repo,
                "endpoint_id": self._endpoints.get(name),
            }
            for name, entry in self._found.items()
        ]

    def _find(self) -> list[tuple[Session, tuple[int, ...]]]:
        running_programs.shared_listing.set(running_programs.listing())  # `to_thread` copies the context
        sessions: dict[str, Session] = {}
        for name, program in self.programs.items():
            try:
                homes = homes_of(name, program, os.environ) | self._reported_homes[name]
                discovered = program.find(sorted(homes)) if homes else []
                joined = list(self._joined(name, discovered)) if homes else []
                # Drop the entry that a joined session left in its terminal when it moved to the background.
                moved = {(session.moved_from, states.IN_BACKGROUND) for session in joined}
                discovered = [
                    session for session in discovered if (session.session_id, session.trouble) not in moved
                ]
                sessions |= {session.name: session for session in discovered + joined}
            except Exception:  # Keep discovering the other programs' sessions.
                log.exception("failed to discover %s sessions", name)
        return [
            (session, running_programs.ancestry(session.pid) if session.place == "terminal" else ())
            for session in sessions.values()
        ]

    def _joined(self, program: str, found: list[Session]) -> Iterator[Session]:
        """Yield the sessions that have announced themselves. How to reach one is read from its process."""
        known = list(found)
        for member in self._presence.running(Member):
            if member.program != program or member.registration is None or member.terminal is None:
                continue
            pid = member.terminal.pid
            if all(session.pid != pid for session in known):
                known += self.programs[program].in_process(Path(member.registration.home), pid)
            for session in known:
                if (session.pid, session.session_id) == (pid, member.registration.session_id):
                    yield replace(session, conversation=member.conversation, is_mail_only=member.is_mail_only)

    def _with_repositories(self, found: Iterable[tuple[Session, tuple[int, ...]]]) -> list[Found]:
        return [Found(session, self._repository(session.folder), ancestry) for session, ancestry in found]

    def _repository(self, folder: str) -> str | None:
        try:
            return self._registry.name_of(Path(folder))
        except (OSError, RuntimeError, ValueError):  # The directory is inaccessible.
            return None


class _Binding(NamedTuple):
    """The pending database changes that give one agent session a destination for wake-up prompts.

    `bind` finishes all its reads before it applies these changes.
    """

    endpoint: EndpointRow
    before: EndpointRow | None  # The stored row, or None for a new endpoint.
    ending: list[EndpointRow]  # The endpoints that it replaces.
    moving: list[MessageRow]  # Their prompts, which are redirected to it.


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
    user_registered = [row for row in rows if row.kind != states.FOUND_KIND]
    discovered = [row for row in rows if row.kind == states.FOUND_KIND]
    ended: list[EndpointRow] = tx.all("ended_with_wakes")
    endpoint_ids: dict[str, str] = {}
    bindings: list[_Binding] = []
    for entry in found:
        session = entry.session
        previous_endpoints = [
            row
            for row in discovered
            if row.name == session.name or (row.name not in names and _continues(session, row))
        ]
        ended_endpoints = [row for row in ended if row.name == session.name]
        terminal = _terminal(entry, user_registered)
        if terminal is not None:
            takes_messages = session.trouble in _HAS_INBOX and _may_take_messages(terminal, session)
            if takes_messages and terminal.endpoint_id not in endpoint_ids.values():
                endpoint_ids[session.name] = terminal.endpoint_id
                previous_endpoints += ended_endpoints
            binding = _plan_binding(tx, session, terminal, terminal, previous_endpoints)
        elif session.trouble or entry.repo is None:
            continue
        else:
            reusable = next((row for row in previous_endpoints if _is_process(row, session)), None)
            if reusable is not None and reusable.repo_names != [entry.repo]:
                reusable = None
            if reusable is None:
                last: EndpointRow | None = tx.one("endpoint_last_named", name=session.name)
                if last is not None and last.state == states.DETACHED and _is_process(last, session):
                    continue
            endpoint = _endpoint_row(tx, session, entry.repo, reusable)
            endpoint_ids[session.name] = endpoint.endpoint_id
            binding = _plan_binding(tx, session, endpoint, reusable, previous_endpoints + ended_endpoints)
        discovered = [row for row in discovered if row not in previous_endpoints]
        bindings.append(binding)
    for binding in bindings:
        _save_binding(tx, binding)
    return endpoint_ids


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
    """Return True if `session` replaces the session of `row`, after `/clear` or a move to the background."""
    if row.name == f"{session.program} {session.moved_from}":
        return True
    return session.place != "editor" and _is_process(row, session)


def _is_process(row: EndpointRow, session: Session) -> bool:
    return row.owner_pid == session.pid and (
        row.owner_start == session.started or is_running(session.pid, row.owner_start)
    )


def _endpoint_row(tx: Transaction, session: Session, repo: str, same: EndpointRow | None) -> EndpointRow:
    """Build the database row that registers a discovered agent session for wake-up prompts.

    `same` is the existing row for the session's process, if any. It is copied with a new name and target, and
    keeps its id.
    """
    fields = {name: getattr(session, name) for name in _TARGET_FIELDS}
    if session.is_mail_only:
        fields[states.MAIL_ONLY] = True
    target = json_text(fields)
    if same is not None:
        return msgspec.structs.replace(same, name=session.name, target=target)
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


def _plan_binding(
    tx: Transaction,
    session: Session,
    endpoint: EndpointRow,
    before: EndpointRow | None,
    earlier: list[EndpointRow],
) -> _Binding:
    ending = [row for row in earlier if row.endpoint_id != endpoint.endpoint_id]
    repos = endpoint.repo_names
    moving = [
        message
        for row in ending
        for message in tx.all("unfinished_on", endpoint_id=row.endpoint_id)
        if message.target_repo in repos and (message.total_attempts == 0 or not _is_process(row, session))
    ]
    return _Binding(endpoint, before, ending, moving)


def _save_binding(tx: Transaction, binding: _Binding) -> None:
    """Save an agent session's endpoint (its stored destination for wake-up prompts).

    The old endpoints in `binding.ending` are marked as replaced. The prompts in `binding.moving` are
    redirected to `binding.endpoint`.
    """
    endpoint_id = binding.endpoint.endpoint_id
    for row in binding.ending:
        if row.state not in states.ENDED:
            endpoint_registry.change(tx, row, states.REPLACED, f"replaced by {endpoint_id}")
    if binding.before is None:
        endpoint_registry.add(tx, binding.endpoint)
    elif binding.before != binding.endpoint:
        tx.save("rename_endpoint", binding.endpoint)
    for message in binding.moving:
        moved = transitions.rebound(message, tx.now, binding.endpoint)
        deliveries.change(tx, message, moved, "rebound", previous=message.endpoint_id)
