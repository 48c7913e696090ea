"""The service's background loop that detects and sends alerts.

A channel is a destination for alerts, such as a webhook. Each is served independently, so a slow or failing
channel does not delay the others. If several service processes (nodes) share a store, only the one that holds
the sender *role* sends alerts.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import Any, Final

from msgspec import Struct

from tessera.core.errors import TesseraError
from tessera.core.limits import ALERT_ROLE_SECONDS, SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.core.system.asyncio_waits import cancel_all, wait_until_set
from tessera.monitoring.alerts import stored_alerts
from tessera.monitoring.alerts.channels import NotDelivered, Transport, transport_to
from tessera.monitoring.alerts.detection import DetectorState, PollResult, detect
from tessera.monitoring.alerts.messages import Message, combine, message_about, trial_message
from tessera.monitoring.alerts.rows import AlertRow
from tessera.monitoring.alerts.rules_file import STALLED, Rules
from tessera.monitoring.alerts.stored_alerts import name_of_this_node
from tessera.storage.port import AsyncEngine

log = get_logger("tessera.alerts")
Listening = Callable[[], AbstractContextManager[asyncio.Event]]
POLL_SECONDS_MAX: Final = 1.0  # poll even without a wake-up, because another process may have written
POLL_SECONDS_MIN: Final = 0.2
# Sleep this many times as long as a poll took, so that thousands of alerts use only a fraction of a core.
SLEEP_FACTOR: Final = 5
SHUTDOWN_SECONDS: Final = 1.0  # time allowed for giving up the sender role
BACKOFF_SECONDS_MIN: Final = 1.0  # doubles with each consecutive delivery failure
BACKOFF_SECONDS_MAX: Final = 600.0
ATTEMPTS_KEPT: Final = 30


class Attempt(Struct, frozen=True):
    """An attempt to deliver a message. `error` is None if it succeeded, and never contains a URL."""

    at_us: int
    channel: str
    title: str
    error: str | None
    is_test: bool


class ChannelState:
    """A channel's pending deliveries and backoff state."""

    def __init__(self, name: str, transport: Transport) -> None:
        self.name = name
        self.transport = transport
        self.in_flight: dict[asyncio.Task[None], set[str]] = {}  # each delivery, with its alert ids
        self.failures = 0  # consecutive failures
        self.next_us = 0  # earliest time for the next attempt
        self.is_gone = False  # True after a 410: nothing more is sent until the service restarts
        self.backlog: deque[AlertRow] = deque()  # due at the last poll, and not started yet
        self.found: PollResult | None = None  # the poll that produced the backlog

    def free_slots(self, now_us: int) -> int:
        """Return how many more deliveries may start now.

        After a failure, only one delivery runs at a time.
        """
        if self.is_gone or now_us < self.next_us:
            return 0
        return (1 if self.failures else self.transport.concurrency) - len(self.in_flight)

    def failed(self, error: NotDelivered, now_us: int) -> None:
        """Back off after a failed delivery. Concurrent deliveries that fail count as a single failure."""
        if error.is_gone and not self.is_gone:
            self.is_gone = True
            log.error("channel %s is disabled until the service restarts: %s", self.name, error)
        if now_us >= self.next_us:
            self.failures += 1
            backoff = BACKOFF_SECONDS_MIN
            if not error.is_local:
                backoff = min(BACKOFF_SECONDS_MIN * 2 ** min(self.failures, 20), BACKOFF_SECONDS_MAX)
            self.next_us = now_us + int(backoff * SECOND_US)
        self.next_us = max(self.next_us, now_us + error.retry_after_seconds * SECOND_US)


class Notifier:
    """The background loop that sends alerts according to a rules file."""

    def __init__(self, rules: Rules, runtime: Runtime) -> None:
        """Prepare to send to each channel in `rules`. Raise `InvalidRequest` if a channel is unusable."""
        self.rules = rules
        self._runtime = runtime
        self.attempts: deque[Attempt] = deque(maxlen=ATTEMPTS_KEPT)  # newest first
        self._channels = [
            ChannelState(name, transport_to(channel)) for name, channel in rules.channels.items()
        ]
        self._node = name_of_this_node(runtime)
        self._detector_state = DetectorState()
        self._is_sender = False
        self._renew_us = 0
        self._next_stall_check_us = 0
        stall_delays_us = [rule.after_us for rule in rules.rules if rule.about == STALLED]
        # A tenth of the shortest delay in the rules, but between 1 and 15 seconds.
        self._stall_check_interval_us = (
            min(max(SECOND_US, min(stall_delays_us) // 10), 15 * SECOND_US) if stall_delays_us else None
        )

    async def run(self, engine: AsyncEngine, listening: Listening) -> None:
        """Poll and send alerts until cancelled.

        `listening()` must return a context manager that provides an `asyncio.Event`. The caller sets the
        event when the store changes, which makes the next poll start early.
        """
        with listening() as changed:
            try:
                while True:
                    since_us = self._runtime.elapsed_us()
                    try:
                        await self._poll(engine, changed)
                    except TesseraError as error:
                        log.warning("alert poll failed, will retry: %s: %s", error.code, error)
                    except Exception:
                        log.exception("alert poll failed, will retry")
                    elapsed = (self._runtime.elapsed_us() - since_us) / SECOND_US
                    await asyncio.sleep(max(POLL_SECONDS_MIN, elapsed * SLEEP_FACTOR))
                    await wait_until_set(changed, POLL_SECONDS_MAX - POLL_SECONDS_MIN)
                    changed.clear()
            finally:
                await self._shut_down(engine)

    def channel_states(self) -> dict[str, str]:
        """Return `ok`, `failing` or `disabled` for each channel."""
        return {
            channel.name: "disabled" if channel.is_gone else "failing" if channel.failures else "ok"
            for channel in self._channels
        }

    async def send_test(self, name: str) -> None:
        """Send a test message to the channel `name`, and record the outcome in `self.attempts`."""
        transport = await asyncio.to_thread(transport_to, self.rules.channels[name])
        message = trial_message(self._runtime.new_id("trial_"), self._runtime.now_us())
        try:
            with suppress(NotDelivered):
                await self._deliver(name, transport, [message])
        finally:
            await transport.close()

    async def _deliver(self, name: str, transport: Transport, messages: list[Message]) -> None:
        """Send messages and remember the outcome. Raise `NotDelivered` if they were not accepted."""
        now_us = self._runtime.now_us()
        is_test = messages[0].type == "alert.test"
        title, _ = combine(messages)
        try:
            await transport.send(messages, now_us // SECOND_US)
        except NotDelivered as error:
            self.attempts.appendleft(Attempt(now_us, name, title, str(error), is_test))
            raise
        self.attempts.appendleft(Attempt(now_us, name, title, None, is_test))

    async def _poll(self, engine: AsyncEngine, changed: asyncio.Event) -> None:
        """Poll once, save any changes to alerts, and start the deliveries that are due."""
        now_us = self._runtime.elapsed_us()
        if not await self._has_role(engine, now_us):
            self._clear_backlogs()
            return
        check_stalled = self._stall_check_interval_us is not None and now_us >= self._next_stall_check_us
        poll: PollResult = await engine.read(detect, self.rules, self._detector_state, check_stalled)
        if poll.changes or poll.closed or poll.should_save_place:
            if not await engine.submit(stored_alerts.save_poll, self._node, poll):
                self._renew_us = 0  # another node took over, or an alert was closed meanwhile
                changed.set()
                return
            self._detector_state = poll.known
            # Poll again to include the changes just saved, without another check for stalled queues.
            poll = await engine.read(detect, self.rules, self._detector_state, False)
        else:
            self._detector_state = poll.known
        if check_stalled:
            self._next_stall_check_us = now_us + (self._stall_check_interval_us or 0)
        for channel in self._channels:
            in_flight = set().union(*channel.in_flight.values())
            channel.backlog = deque(
                alert for alert in poll.due[channel.name] if alert.alert_id not in in_flight
            )
            channel.found = poll
            self._send_backlog(engine, channel, changed)

    async def _has_role(self, engine: AsyncEngine, now_us: int) -> bool:
        """Try to become or remain the one process that sends alerts. Return True on success."""
        if self._is_sender and now_us < self._renew_us:
            return True
        was_sender = self._is_sender
        self._is_sender = await engine.read(stored_alerts.role_is_free, self._node) and await engine.submit(
            stored_alerts.take_role, self._node
        )
        self._renew_us = now_us + ALERT_ROLE_SECONDS * SECOND_US // 3
        if self._is_sender and not was_sender:
            self._detector_state = DetectorState()
            log.info("this node is sending alerts using the rules in %s", self.rules.file)
        return self._is_sender

    def _send_backlog(self, engine: AsyncEngine, channel: ChannelState, changed: asyncio.Event) -> None:
        """Start sending the alerts in `channel.backlog`, up to the channel's concurrency limit.

        Each finished send calls this method again, so the backlog drains without rereading alerts from the
        store.
        """

        def on_done(task: asyncio.Task[None]) -> None:
            del channel.in_flight[task]
            self._send_backlog(engine, channel, changed)
            changed.set()

        while channel.found and channel.backlog and channel.free_slots(self._runtime.elapsed_us()) > 0:
            size = len(channel.backlog) if channel.transport.concurrency == 1 else 1
            batch = [channel.backlog.popleft() for _ in range(size)]
            sending = asyncio.create_task(self._send(engine, channel, batch, channel.found))
            channel.in_flight[sending] = {alert.alert_id for alert in batch}
            sending.add_done_callback(on_done)

    def _clear_backlogs(self) -> None:
        for channel in self._channels:
            channel.backlog.clear()

    async def _send(
        self, engine: AsyncEngine, channel: ChannelState, due: list[AlertRow], poll: PollResult
    ) -> None:
        """Send messages to a channel.

        Record the attempt in the store before sending, and the result afterwards.
        """
        try:
            if channel.failures and not await channel.transport.is_reachable():
                channel.failed(NotDelivered("could not connect", is_local=True), self._runtime.elapsed_us())
                return
            deliveries: list[stored_alerts.Delivery] = await engine.submit(
                stored_alerts.begin_delivery, self._node, channel.name, due, poll.messages
            )
            if not deliveries:
                return
            messages = [
                message_about(
                    delivery.alert,
                    delivery.sent_before,
                    delivery.was_delivered,
                    poll.now,
                    self.rules.web_url,
                )
                for delivery in deliveries
            ]
            try:
                await self._deliver(channel.name, channel.transport, messages)
            except NotDelivered as error:
                if channel.failures == 0 and not error.is_gone:
                    log.warning("delivery to channel %s failed: %s", channel.name, error)
                channel.failed(error, self._runtime.elapsed_us())
                if not error.is_unknown:
                    delivered = False
                    await engine.submit(
                        stored_alerts.finish_delivery, channel.name, deliveries, delivered, error.was_reached
                    )
            else:
                if channel.failures:
                    log.info("channel %s is accepting messages again", channel.name)
                channel.failures = 0
                delivered = reached = True
                await engine.submit(
                    stored_alerts.finish_delivery, channel.name, deliveries, delivered, reached
                )
        except TesseraError as error:
            channel.failed(NotDelivered(error.code), self._runtime.elapsed_us())
            log.warning("delivery to channel %s is delayed: %s: %s", channel.name, error.code, error)
        except Exception as error:
            channel.failed(NotDelivered("unexpected error"), self._runtime.elapsed_us())
            log.error("delivery to channel %s is delayed: %s", channel.name, type(error).__name__)

    async def _shut_down(self, engine: AsyncEngine) -> None:
        """Cancel deliveries, close the transports and give up the role of sending alerts."""
        self._clear_backlogs()
        sending: list[asyncio.Task[Any]] = [task for channel in self._channels for task in channel.in_flight]
        await cancel_all(sending)
        for channel in self._channels:
            await channel.transport.close()
        if self._is_sender:
            with suppress(TesseraError, TimeoutError):
                async with asyncio.timeout(SHUTDOWN_SECONDS):
                    await engine.submit(stored_alerts.leave_role, self._node)
