"""Keep a worker's leases when its event loop stalls.

`Watchdog` is a thread that sends heartbeats while user code blocks the loop. `ClaimDelay` and
`ReclaimingTransport` let tasks continue after a *pause*: the machine has slept, or the process was stopped.
The *culprit* is the task whose code blocks the loop.

Why: docs/decisions/clients-and-workers.md#a-watchdog-stands-in-for-a-blocked-loop
Why: docs/decisions/leases-and-claims.md#a-pause-is-not-a-failure
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from math import inf
from typing import Any, BinaryIO, Final

import msgspec
from msgspec.structs import replace

from tessera.client import AsyncTessera
from tessera.core.errors import StaleLease, TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.library import Door, Tessera
from tessera.queue.models import Lease
from tessera.worker import activity, failures
from tessera.worker.activity import Guarded, guarding
from tessera.worker.attempt import SHUTDOWN_SECONDS, TIMED_OUT, Attempt
from tessera.worker.batches import HeartbeatBatcher
from tessera.worker.held_lease import QUERY_SECONDS, HeldLease, LeaseStatus
from tessera.worker.link import Link
from tessera.worker.reports import log
from tessera.worker.store_access import OwnLoopTransport, async_view

TICK_SECONDS: Final = 0.2  # a loop that takes longer to run a callback counts as blocked
WARN_SECONDS: Final = 2.0
CLAIMS_SECONDS: Final = 1.0  # between searches for leases that the blocked loop has not received
_ADVICE: Final = "Use an async client, `asyncio.to_thread`, or `def` instead of `async def`"
_OVERLOADED: Final = "The machine may be overloaded"
_WRITE: Final = activity.Activity("the worker is writing to the store")
_OUTSIDE: Final = activity.Activity("code outside any task")
_THREADS: Final = "too many threads are still running after their timeouts, so no more tasks are claimed"


class Watchdog:
    """Watches the running event loop, and sends the heartbeats while that loop is blocked.

    Attributes:
        open_claims: The idempotency keys of the claims whose leases have no attempts yet.
    """

    def __init__(
        self,
        store: Tessera,
        link: Link,
        attempts: dict[Attempt, None],
        leases_under: Callable[[AsyncTessera, str], Awaitable[list[Lease]]],
        on_stuck: Callable[[str], object] | None,
    ) -> None:
        """Watch `attempts`. `leases_under` returns the leases of the claim with an idempotency key."""
        self.open_claims: set[str] = set()
        self._store = store
        self._link = link
        self._attempts = attempts
        self._leases_under = leases_under
        self._loop = asyncio.get_running_loop()
        self._thread = threading.current_thread()
        self._responded = threading.Event()
        self._closed = threading.Event()
        self._on_stuck = on_stuck or (lambda problem: None)
        self._stop_at = inf
        self._problem = ""

    def problem(self) -> str | None:
        """Return why the worker cannot process tasks, or None. Safe in any thread."""
        return self._problem or (_THREADS if activity.has_too_many_threads() else None)

    def stop_within(self, seconds: float) -> None:
        """Give up the tasks if the loop is blocked after `seconds`. Safe in any thread or signal handler."""
        self._stop_at = min(self._stop_at, self._now() + seconds)

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Context manager during which the loop is watched, and handlers' asyncio tasks are guarded."""
        if not self._link.runtime.scripted:  # on a fake clock, blocking takes no time
            threading.Thread(target=self._watch, name="tessera-watchdog", daemon=True).start()
        try:
            with guarding(self._loop):
                yield
        finally:
            self._closed.set()

    def _now(self) -> float:
        return self._link.runtime.elapsed_us() / SECOND_US

    def _watch(self) -> None:
        with suppress(RuntimeError):  # the loop is closed, or the interpreter is exiting
            while not self._closed.is_set():
                self._responded.clear()
                self._loop.call_soon_threadsafe(self._responded.set)
                self._closed.wait(TICK_SECONDS)
                if self._is_blocked():
                    asyncio.run(self._stand_in())
                self._report(_THREADS if activity.has_too_many_threads() and not self._attempts else "")

    def _is_blocked(self) -> bool:
        return self._loop.is_running() and not (self._responded.is_set() or self._closed.is_set())

    def _report(self, problem: str) -> None:
        previous, self._problem = self._problem, problem
        if problem and not previous:
            _log(log.error, f"the worker is stuck: {problem}")
            self._on_stuck(problem)

    async def _stand_in(self) -> None:
        """Keep the leases alive until the loop responds, over connections that do not depend on it."""
        async with async_view(self._store)[0] as store:
            link = replace(self._link, store=store, heartbeats=HeartbeatBatcher(store))
            unreceived: dict[str, HeldLease] = {}
            search = asyncio.create_task(self._find_unreceived(link, unreceived))
            blocked_seconds: dict[
                activity.Activity | None, float
            ] = {}  # for how long each has blocked the loop
            now = self._now() - TICK_SECONDS
            while self._is_blocked():
                attempts = self._attempts.copy()
                culprit, blocker = self._culprit()
                runs_programs = link.survives_pauses  # a team's worker, which has none of the user's Python
                advice = _OVERLOADED if runs_programs else _ADVICE
                transport = self._link.store.door
                if isinstance(transport, OwnLoopTransport) and transport.is_blocking:
                    blocker = _WRITE
                    advice = "Check the store's disk"
                passed_seconds = self._now() - now
                now = self._now()
                before = blocked_seconds.get(blocker, 0.0)
                seconds = blocked_seconds[blocker] = before + passed_seconds
                where = _WRITE.name if blocker is _WRITE else (blocker or _OUTSIDE).position(self._thread)
                task = f"{culprit.lease.task_id} ({culprit.lease.kind}): " if culprit else ""
                what = f"{where}, and has blocked the event loop for {seconds:.0f} s"
                if runs_programs:
                    task = ""
                    what = f"a worker has not responded for {seconds:.0f} s"
                if before < WARN_SECONDS <= seconds and attempts:
                    _log(log.warning, f"{task}{what}, which delays all other tasks. {advice}")
                for step in (step for each in attempts for step in each.context.activity.steps.copy()):
                    step.delayed_seconds += 0 if step is blocker else passed_seconds
                leases = [*(unreceived | {each.held.lease.task_id: each.held for each in attempts}).values()]
                statuses = await asyncio.gather(
                    *(each.stand_in(link, is_excused=each is not culprit) for each in leases),
                    return_exceptions=True,
                )
                is_exceeded = {
                    TIMED_OUT: culprit in leases and statuses[leases.index(culprit)] is LeaseStatus.TIMED_OUT,
                    "timed out": seconds > ((blocker and blocker.timeout) or inf) + activity.CLEANUP_SECONDS,
                    "the grace period has ended": now > self._stop_at and seconds > WARN_SECONDS,
                }
                limit = next(filter(is_exceeded.get, is_exceeded), None)
                if limit and self._is_blocked():
                    await self._give_up(link, leases, culprit, f"{limit}: {what}. {advice}")
                    self._report(f"{task}{limit}: {what}")
                    self._responded.wait()
                await asyncio.sleep(TICK_SECONDS / 2)
            search.cancel()

    def _culprit(self) -> tuple[HeldLease | None, activity.Activity | None]:
        """Return the lease, and the handler or step, whose code is running on the loop."""
        task = asyncio.current_task(self._loop)
        if not task or not isinstance(work := task.get_coro(), Guarded):
            return None, None
        handler = work.activity.handler or work.activity
        return (
            next(
                (attempt.held for attempt in self._attempts.copy() if attempt.context.activity is handler),
                None,
            ),
            next((step for step in handler.steps[::-1] if step.runner is task), work.activity),
        )

    async def _find_unreceived(self, link: Link, unreceived: dict[str, HeldLease]) -> None:
        """Collect the leases in responses that the loop has not read, and end the claims that still wait."""
        while True:
            for key in () if link.clock.is_unknown else sorted(self.open_claims):
                with suppress(TesseraError, TimeoutError):
                    async with asyncio.timeout(QUERY_SECONDS):
                        leases = await self._leases_under(link.store, key)
                    unreceived |= {lease.task_id: HeldLease(link, lease) for lease in leases} | unreceived
            await asyncio.sleep(CLAIMS_SECONDS)

    async def _give_up(
        self, link: Link, leases: list[HeldLease], culprit: HeldLease | None, why: str
    ) -> None:
        """Fail the task that blocks the loop, and release the others."""
        for attempt in self._attempts.copy():
            attempt.disown(why if attempt.held is culprit else "released, because the event loop was blocked")
        requests: list[Awaitable[object]] = []
        for held in leases:
            task_id = held.lease.task_id
            token = held.lease.fencing_token
            if held is culprit:
                error = failures.storable_error(why, held.lease.brief)
                key = f"{task_id}:{token}"
                requests.append(
                    link.store.submit(task_id, token, None, key, False, error, retry=held.has_retries)
                )
            else:
                requests.append(link.store.release(task_id, token))
        await asyncio.wait([asyncio.gather(*requests, return_exceptions=True)], timeout=SHUTDOWN_SECONDS)


def _log(write: Callable[[str], None], message: str) -> None:
    """Log from another thread, because it may be a log handler that blocks the loop."""
    thread = threading.Thread(target=write, args=(message,), daemon=True)
    thread.start()
    thread.join(TICK_SECONDS)


class ClaimDelay:
    """Delays claims after a pause, so that the machine's workers can first reclaim their own tasks.

    During a pause, the wall clock gains on `elapsed_us`. For a stopped process, that needs a runtime from
    `awake_time.without_pauses`.
    """

    def __init__(self, runtime: Runtime, seconds: int) -> None:
        """Delay claims for `seconds` after a pause that was longer than that."""
        self._runtime = runtime
        self._delay_us = seconds * SECOND_US
        self._until_us = runtime.elapsed_us()
        self._lead_us = runtime.now_us() - self._until_us

    def seconds(self) -> float:
        """Return the seconds to wait before the next claim."""
        elapsed_us = self._runtime.elapsed_us()
        lead_us = self._runtime.now_us() - elapsed_us
        if lead_us - self._lead_us > self._delay_us:
            self._until_us = elapsed_us + self._delay_us
        self._lead_us = lead_us
        return max(0, self._until_us - elapsed_us) / SECOND_US


class ReclaimingTransport:
    """Repeats a handler's request under a new lease, if it finds the old one expired before a heartbeat."""

    def __init__(self, transport: Door, held: HeldLease) -> None:
        self._transport = transport
        self._held = held

    def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Run an operation."""
        try:
            return self._transport.call(verb, ask, body)
        except StaleLease:
            if verb == "reclaim" or not isinstance(body, bytes) or not self._has_newer_token(ask):
                raise
        fields = msgspec.json.decode(ask, type=dict[str, msgspec.Raw])
        request = {**fields, "fencing_token": self._held.lease.fencing_token}
        return self._transport.call(verb, msgspec.json.encode(request), body)

    def as_key(self, secret: str) -> Door:
        """Return a transport for another API key, which cannot use the lease."""
        return self._transport.as_key(secret)

    def close(self) -> None:
        """Close the underlying transport."""
        self._transport.close()

    def _has_newer_token(self, ask: bytes) -> bool:
        """Reclaim the lease if necessary. Return True if the rejected request is worth repeating."""
        held = self._held
        request = msgspec.json.decode(ask, type=dict)
        if request.get("task_id") != held.lease.task_id or "fencing_token" not in request:
            return False
        return request["fencing_token"] != held.lease.fencing_token or held.reclaim(Tessera(self._transport))
