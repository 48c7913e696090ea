"""The dispatcher, which delivers wake-up prompts to each agent in the order they were sent.

Each endpoint (registered agent session) has at most one writer, a background task that delivers its prompts.
`Dispatcher.step` does the work that is due and starts the writers. The daemon calls `step` after each send
and on a timer, and tests call it with a fake clock.

Deadlines are wall-clock times. When the wall clock and the monotonic clock diverge, all open deadlines shift
by the difference. A clock change or a suspended laptop therefore does not make a delivery time out.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec

from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.wake import states
from tessera.wake.endpoints import (
    ALIVE,
    INTERRUPTING,
    Endpoint,
    FileEndpoint,
    HookEndpoint,
    Liveness,
    PtyEndpoint,
    SessionEndpoint,
    WrapperConnection,
    owner_liveness,
)
from tessera.wake.errors import Storage
from tessera.wake.limits import (
    BLOCKED_US,
    CHECK_US,
    DELIVERIES_MAX,
    FIRST_SWEEP_US,
    FRESH_US,
    IDLE_SECONDS,
    JUMP_US,
    PUT_BACK_US,
    RECHECK_US,
    SWEEP_US,
    TTL_MS,
    WRITE_US,
)
from tessera.wake.protocol import Ack
from tessera.wake.sessions.live_sessions import LiveSessions
from tessera.wake.storage import deliveries, endpoint_registry
from tessera.wake.storage.rows import EndpointRow, MessageRow
from tessera.wake.storage.store import Transaction
from tessera.wake.terminals.tmux import TmuxEndpoint

log = get_logger("tessera.wake")
# Runs a function in a database transaction, and returns its result.
Run = Callable[..., Awaitable[Any]]


class WriterGate:
    """The `Gate` of one delivery attempt. It records the attempt's progress in the store."""

    def __init__(self, run: Run, runtime: Runtime, delivery: deliveries.Delivery) -> None:
        self._run = run
        self._runtime = runtime
        self._delivery = delivery
        self._deadline_us = runtime.elapsed_us() + WRITE_US

    async def typing(self) -> bool:
        has_lease = await self._record_phase("typing")
        self._runtime.crash_point("wake.typing")
        return has_lease

    async def typed(self) -> bool:
        has_lease = await self._record_phase("typed")
        self._runtime.crash_point("wake.typed")
        return has_lease

    async def _record_phase(self, phase: str) -> bool:
        message_id = self._delivery.message.message_id
        lease_id = self._delivery.lease_id
        return await self._run(deliveries.note_phase, message_id, lease_id, phase)

    def late(self) -> bool:
        return self._runtime.elapsed_us() >= self._deadline_us


class Dispatcher:
    """Delivers the wake-up prompts that are due, using one background task per agent session.

    The constructor's `run` argument runs a function in a database transaction.
    """

    def __init__(self, run: Run, runtime: Runtime, sessions: LiveSessions) -> None:
        self._run = run
        self._sessions = sessions
        self._runtime = runtime
        self.on_writer_done: Callable[[], None] = lambda: None  # Called when a writer finishes.
        self.wrappers: dict[str, WrapperConnection] = {}  # The connections of pty endpoints.
        self._writers: dict[str, asyncio.Task[None]] = {}
        self._not_before: dict[str, int] = {}  # Endpoint -> earliest next write, on the monotonic clock.
        self._checked: dict[str, int] = {}  # Endpoint -> time of its last liveness check.
        self._blocked: dict[str, int] = {}  # Endpoint -> time a hook reported a permission prompt.
        self._sweep_at = runtime.elapsed_us()  # When to check next for deliveries that have timed out.
        self._clock_offset: int | None = None  # Wall clock minus monotonic clock.

    async def step(self) -> None:
        """Expire overdue deliveries, recheck the agent sessions, and start the deliveries that are due."""
        await self.watch_clock()
        now = self._runtime.elapsed_us()
        if now >= self._sweep_at:
            self._sweep_at = now + SWEEP_US
            await self._acknowledge_from_transcripts()
            await self._run(deliveries.sweep)
            await self.refresh(age_us=CHECK_US)
        self._not_before = {endpoint_id: at for endpoint_id, at in self._not_before.items() if at > now}
        for due in await self._run(lambda tx: tx.all("due_endpoints", now=tx.now)):
            if (
                due.endpoint_id not in {*self._writers, *self._not_before}
                and len(self._writers) < DELIVERIES_MAX
            ):
                self._writers[due.endpoint_id] = asyncio.create_task(self._write_all(due.endpoint_id))

    async def idle(self) -> None:
        """Wait until all background delivery tasks have finished."""
        while self._writers:
            await asyncio.gather(*self._writers.values())

    async def soon(self) -> float:
        """Return how many seconds the delivery loop should sleep before its next pass.

        The sleep ends when the next prompt or retry is due, and is capped so that timeouts are noticed
        promptly. It is longer while no prompt is open.
        """
        next_due = await self._run(lambda tx: tx.one("next_due").value)
        if next_due is None:
            return IDLE_SECONDS
        wait_us = min([self._sweep_at, *self._not_before.values()]) - self._runtime.elapsed_us()
        if (until_due_us := next_due * 1_000 - self._runtime.now_us()) > 0:
            wait_us = min(wait_us, until_due_us)
        return max(0.001, wait_us / 1e6)

    def forget(self, endpoint_id: str) -> None:
        """Clear the cached status and backoff of an endpoint (agent session), so the next poll checks it."""
        self._checked.pop(endpoint_id, None)
        self._not_before.pop(endpoint_id, None)

    async def _acknowledge_from_transcripts(self) -> None:
        """Mark a delivered prompt as acknowledged once it shows up in the agent's transcript."""
        waiting: dict[str, list[str]] = {}
        for wake in await self._run(lambda tx: tx.all("awaiting")):
            waiting.setdefault(wake.endpoint_id, []).append(wake.message_id)
        for endpoint_id, message_ids in waiting.items():
            session = self._sessions.of_endpoint(endpoint_id)
            if session is None:
                continue
            for message_id in await self._sessions.programs[session.program].taken(session, message_ids):
                ack = Ack(message_id=message_id, source="session", by=session.program)
                await self._run(deliveries.acknowledge, ack)

    def record_hook_event(self, endpoint_id: str, hook_event: str) -> None:
        """Note an event that an agent reported, and recheck soon whether its session can take a prompt.

        The event `permission` marks the agent as waiting for its user's approval. Any other event clears that
        mark.
        """
        self._blocked.pop(endpoint_id, None)
        if hook_event == "permission":
            self._blocked[endpoint_id] = self._runtime.elapsed_us()
        self.forget(endpoint_id)

    def _was_just_blocked(self, row: EndpointRow) -> bool:
        """Return True if an agent reported a moment ago that it is showing a permission dialog.

        Agents do not report when the dialog closes, so the report expires after `BLOCKED_US`. It applies only
        to sessions that receive prompts by simulated typing.
        """
        blocked_at = self._blocked.get(row.endpoint_id)
        is_typed_into = row.kind in ("tmux", "pty") and self._sessions.of_endpoint(row.endpoint_id) is None
        return (
            is_typed_into and blocked_at is not None and self._runtime.elapsed_us() - blocked_at < BLOCKED_US
        )

    async def refresh(self, repo: str | None = None, age_us: int = FRESH_US) -> None:
        """Recheck the liveness of all endpoints (registered agent sessions), or only those in `repo`.

        An endpoint that was checked within the last `age_us` microseconds is skipped.
        """
        # An age of 0 asks for current results, so wait for the whole scan.
        await (self._sessions.scan_briefly(age_us) if age_us else self._sessions.scan(0))
        now = self._runtime.elapsed_us()
        rows = [
            row
            for row in await self._run(lambda tx: tx.all("open_endpoints"))
            if now - self._checked.get(row.endpoint_id, now - age_us) >= age_us
            and (repo is None or repo in row.repo_names)
        ]
        for row in rows:
            self._checked[row.endpoint_id] = now
        await asyncio.gather(*map(self._check, rows))

    def _just_checked(self, endpoint_id: str) -> bool:
        at = self._checked.get(endpoint_id)
        return at is not None and self._runtime.elapsed_us() - at < FRESH_US

    async def _check(self, row: EndpointRow) -> Liveness:
        """Check whether an endpoint is still reachable, and store its state if that has changed."""
        try:
            liveness = await self._endpoint(row).identify()
            if liveness is ALIVE and row.owner_pid is not None and row.kind != "hook":
                liveness = await owner_liveness(row)
        except msgspec.ValidationError:
            liveness = Liveness(states.GONE, "target_unreadable")
        except Storage:
            raise
        except Exception as error:
            liveness = Liveness(states.STALE, _error_reason(error, row))
        if (
            row.kind in ("pty", states.FOUND_KIND)
            and liveness.state == states.STALE
            and self._away_too_long(row)
        ):
            liveness = Liveness(states.GONE, "did_not_come_back")
        if liveness.state != row.state:
            await self._run(endpoint_registry.set_liveness, row.endpoint_id, liveness.state, liveness.reason)
        return liveness

    def _away_too_long(self, row: EndpointRow) -> bool:
        return row.away_since is not None and self._runtime.now_us() // 1_000 - row.away_since > TTL_MS

    def _endpoint(self, row: EndpointRow) -> Endpoint:
        session = self._sessions.of_endpoint(row.endpoint_id)
        if session is not None or row.kind == states.FOUND_KIND:
            return SessionEndpoint(row, session, self._sessions)
        if row.kind == "tmux":
            return TmuxEndpoint(row, self._runtime)
        if row.kind == "pty":
            return PtyEndpoint(row, self.wrappers)
        return HookEndpoint(row) if row.kind == "hook" else FileEndpoint(row)

    async def _write_all(self, endpoint_id: str) -> None:
        """Deliver an agent session's wake-up prompts in order, until one of them has to wait."""
        try:
            while await self._write_one(endpoint_id):
                pass
        except Storage as error:
            log.warning("delivery postponed by a message store error: %s", error.detail)
            self._not_before[endpoint_id] = self._runtime.elapsed_us() + RECHECK_US
        except Exception:
            log.exception("unexpected error during a delivery")
            self._not_before[endpoint_id] = self._runtime.elapsed_us() + PUT_BACK_US
        finally:
            del self._writers[endpoint_id]
            self.on_writer_done()

    async def _write_one(self, endpoint_id: str) -> bool:
        """Try to deliver the next wake-up prompt that is queued for an agent session.

        Return True if the following prompt can be tried immediately.
        """
        has_session = self._sessions.of_endpoint(endpoint_id) is not None
        row, next_wake = await self._run(_endpoint_and_next_wake, endpoint_id, has_session)
        if row is None or next_wake is None:
            return False
        liveness = Liveness(row.state, row.reason)
        endpoint = self._endpoint(row)
        if row.state not in states.ENDED and not self._just_checked(endpoint_id):
            liveness = await self._check(row)
        if liveness.state == states.LIVE:
            reason = (
                states.BLOCKED
                if self._was_just_blocked(row)
                else await _why_not_ready(endpoint, row, next_wake)
            )
            if reason is None and row.kind in ("tmux", "pty") and not isinstance(endpoint, SessionEndpoint):
                # An agent with its own message channel may have just started in this terminal.
                await self._sessions.scan(FRESH_US)
                endpoint = self._endpoint(row)
                reason = (
                    await _why_not_ready(endpoint, row, next_wake)
                    if isinstance(endpoint, SessionEndpoint)
                    else None
                )
            elif reason == "session_not_found":
                await self._sessions.scan_briefly(FRESH_US)
            if reason is not None:  # The endpoint may be unready because it is gone.
                liveness = await self._check(row)
        else:
            reason = liveness.reason or liveness.state
        if liveness.state in states.ENDED:
            return False  # Its wakes wait for a replacement without using an attempt.
        if reason is not None:
            await self._run(deliveries.defer, next_wake.message_id, reason)
            self._not_before[endpoint_id] = self._runtime.elapsed_us() + RECHECK_US
            return False
        delivery = await self._run(deliveries.claim, next_wake.message_id)
        if delivery is None:
            return False
        try:
            result = await endpoint.write(delivery, WriterGate(self._run, self._runtime, delivery))
        except Storage:
            raise
        except Exception as error:
            result = states.Result(states.STAGED, _error_reason(error, row))
        if result.outcome == states.NOT_READY and result.reason != "too_long_for_one_line":
            reason = result.reason or result.outcome
            await self._run(deliveries.put_back, next_wake.message_id, delivery.lease_id, reason)
            self._not_before[endpoint_id] = self._runtime.elapsed_us() + PUT_BACK_US
            return False
        await self._run(
            deliveries.report, next_wake.message_id, delivery.lease_id, result.outcome, result.reason
        )
        self._sweep_at = min(self._sweep_at, self._runtime.elapsed_us() + FIRST_SWEEP_US)
        return True

    async def watch_clock(self) -> None:
        """Adjust pending deadlines if the wall clock has jumped relative to the monotonic clock.

        Otherwise a clock change or system sleep could make a deadline expire early and use up a delivery
        attempt.
        """
        offset = self._runtime.now_us() - self._runtime.elapsed_us()
        if self._clock_offset is None:
            self._clock_offset = offset
        jump = offset - self._clock_offset
        if abs(jump) > JUMP_US:
            self._clock_offset = offset
            log.warning("the clock jumped by %.1f seconds; shifting open deadlines", jump / 1e6)
            await self._run(deliveries.shift, jump // 1_000)


async def _why_not_ready(endpoint: Endpoint, row: EndpointRow, message: MessageRow) -> str | None:
    """Return why the agent session `endpoint` cannot receive `message` now, or None if it can.

    An exception during the check is returned as a reason, so that other sessions are unaffected.
    """
    try:
        return await endpoint.ready(message)
    except Exception as error:
        return _error_reason(error, row)


def _error_reason(error: Exception, row: EndpointRow) -> str:
    """Turn an unexpected exception into a reason code that explains why delivery failed.

    Also log the exception, unless it only means that tmux is not installed.
    """
    if isinstance(error, FileNotFoundError) and error.filename == "tmux":
        return "tmux_missing"
    log.error("unexpected error on endpoint %s; will retry", row.name, exc_info=error)
    return f"unforeseen: {type(error).__name__}: {error}"


def _endpoint_and_next_wake(
    tx: Transaction, endpoint_id: str, has_session: bool
) -> tuple[EndpointRow | None, MessageRow | None]:
    """Return an endpoint and its next prompt. A session's interrupts overtake its other prompts."""
    due = {"endpoint_id": endpoint_id, "now": tx.now}
    interrupt = tx.one("head_with_metadata", **due, metadata=INTERRUPTING) if has_session else None
    return tx.one("endpoint", endpoint_id=endpoint_id), interrupt or tx.one("head", **due)
