"""The part of a service that tells people. It looks what there is to tell and sends that to each channel by
itself, so that one which is away, slow or out of order holds up no other.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import Any, Final, Protocol

from tessera.alerts import node_role, stored_alerts
from tessera.alerts.apprise_channel import AppriseTransport
from tessera.alerts.detection import Found, Known, detect
from tessera.alerts.messages import Message, message_about
from tessera.alerts.node_role import name_of_this_node
from tessera.alerts.rows import AlertRow
from tessera.alerts.rules_file import STALLED, Channel, Rules
from tessera.alerts.stored_alerts import Sent
from tessera.alerts.webhook_channel import NotDelivered, WebhookTransport
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import TesseraError
from tessera.core.limits import ALERT_ROLE_SECONDS, SECOND_US
from tessera.storage.port import EngineOnLoop

log = logging.getLogger("tessera.alerts")
Listening = Callable[[], AbstractContextManager[asyncio.Event]]
LOOK_SECONDS: Final = 1.0  # between two looks though nothing was heard: another process may have written
REST_SECONDS: Final = 0.2  # between two looks in any case
RESTS_PER_LOOK: Final = (
    5  # times as long as a look has taken: thousands of alerts cost no more than a part of a core
)
LEAVE_SECONDS: Final = 1.0  # for the store to note that this node tells no more
PAUSE_SECONDS_MIN: Final = 1.0  # after a message that was not taken; each further one doubles it
PAUSE_SECONDS_MAX: Final = 600.0
_WITH_ADDRESSES: Final = ("httpx", "apprise", "urllib3")  # what they log of a request may hold a secret


class Transport(Protocol):
    """How messages reach a channel."""

    at_once: int  # how many messages may be under way; with one, all that are due go together

    async def listens(self) -> bool:
        """Whether anybody may be there, as far as that can be told at no cost to anybody."""

    async def send(self, messages: list[Message], now_seconds: int) -> None:
        """Deliver messages; raises `NotDelivered`."""

    async def close(self) -> None:
        """Let go of connections."""


def transport_to(channel: Channel) -> Transport:
    """How messages reach a channel. Refuses with `invalid_request` one that cannot be used."""
    for name in _WITH_ADDRESSES:
        logging.getLogger(name).setLevel(logging.CRITICAL)
    return AppriseTransport(channel) if channel.webhook is None else WebhookTransport(channel)


class ChannelState:
    """A channel with what is under way to it, and how it fared."""

    def __init__(self, name: str, transport: Transport) -> None:
        self.name = name
        self.transport = transport
        self.under_way: dict[asyncio.Task[None], set[str]] = {}  # with the alerts that each is about
        self.failures = 0  # in a row
        self.next_us = 0  # before which nothing is tried
        self.is_gone = False  # True after a 410: nothing more is sent until the service restarts
        self.backlog: deque[AlertRow] = deque()  # due at the last poll, and not started yet
        self.found: Found | None = None  # that poll

    def room(self, now_us: int) -> int:
        """How many more messages may leave. To a channel that failed one is sent at a time."""
        if self.is_gone or now_us < self.next_us:
            return 0
        return (1 if self.failures else self.transport.at_once) - len(self.under_way)

    def failed(self, error: NotDelivered, now_us: int) -> None:
        """Wait before the next message. Those that were under way at the same time count as one."""
        if error.is_gone and not self.is_gone:
            self.is_gone = True
            log.error("channel %s is disabled until the service restarts: %s", self.name, error)
        if now_us >= self.next_us:
            self.failures += 1
            pause = PAUSE_SECONDS_MIN
            if not error.is_near:
                pause = min(PAUSE_SECONDS_MIN * 2 ** min(self.failures, 20), PAUSE_SECONDS_MAX)
            self.next_us = now_us + int(pause * SECOND_US)
        self.next_us = max(self.next_us, now_us + error.retry_after_seconds * SECOND_US)


class Notifier:
    """Tells people by the rules of a file for as long as it runs."""

    def __init__(self, rules: Rules, runtime: Runtime) -> None:
        """Refuses with `invalid_request` a channel that cannot be used."""
        self._rules = rules
        self._runtime = runtime
        self._channels = [
            ChannelState(name, transport_to(channel)) for name, channel in rules.channels.items()
        ]
        self._me = name_of_this_node(runtime)
        self._known = Known()
        self._tells = False
        self._renew_us = 0
        self._stillness_us = 0
        stalled = [rule.after_us for rule in rules.rules if rule.about == STALLED]
        self._stillness_every_us = (
            min(max(SECOND_US, min(stalled) // 10), 15 * SECOND_US) if stalled else None
        )

    async def run(self, engine: EngineOnLoop, listening: Listening) -> None:
        """Tell until cancelled. `listening` gives the event that is set when the log has new lines."""
        with listening() as changed:
            try:
                while True:
                    since_us = self._runtime.elapsed_us()
                    try:
                        await self._round(engine, changed)
                    except TesseraError as refusal:
                        log.warning("not this time: %s: %s", refusal.code, refusal)
                    except Exception:
                        log.exception("not this time")
                    took = (self._runtime.elapsed_us() - since_us) / SECOND_US
                    await asyncio.sleep(max(REST_SECONDS, took * RESTS_PER_LOOK))
                    with suppress(TimeoutError):
                        async with asyncio.timeout(LOOK_SECONDS - REST_SECONDS):
                            await changed.wait()
                    changed.clear()
            finally:
                await self._end(engine)

    async def _round(self, engine: EngineOnLoop, changed: asyncio.Event) -> None:
        """Look once, store what is new, and let what is due leave."""
        now_us = self._runtime.elapsed_us()
        if not await self._has_role(engine, now_us):
            self._clear_backlogs()
            return
        stillness = self._stillness_every_us is not None and now_us >= self._stillness_us
        found: Found = await engine.read(detect, self._rules, self._known, stillness)
        if found.changes or found.over or found.is_far:
            if not await engine.submit(stored_alerts.store_found, self._me, found):
                self._renew_us = 0  # another node tells, or an alert has ended meanwhile
                changed.set()
                return
            self._known = found.known
            found = await engine.read(detect, self._rules, self._known, False)  # with what was just stored
        else:
            self._known = found.known
        if stillness:
            self._stillness_us = now_us + (self._stillness_every_us or 0)
        for channel in self._channels:
            under_way = set().union(*channel.under_way.values())
            channel.backlog = deque(one for one in found.due[channel.name] if one.alert_id not in under_way)
            channel.found = found
            self._send_backlog(engine, channel, changed)

    async def _has_role(self, engine: EngineOnLoop, now_us: int) -> bool:
        """Whether this node is the one that tells, now and for the next seconds."""
        if self._tells and now_us < self._renew_us:
            return True
        told = self._tells
        self._tells = await engine.read(node_role.role_is_free, self._me) and await engine.submit(
            node_role.take_role, self._me
        )
        self._renew_us = now_us + ALERT_ROLE_SECONDS * SECOND_US // 3
        if self._tells and not told:
            self._known = Known()
            log.info("this node tells people by the rules in %s", self._rules.file)
        return self._tells

    def _send_backlog(self, engine: EngineOnLoop, channel: ChannelState, changed: asyncio.Event) -> None:
        """Start as many deliveries as the channel allows. Each one starts the next when it ends, because a
        poll reads every open alert and is too expensive to repeat for each delivery.
        """

        def ended(task: asyncio.Task[None]) -> None:
            del channel.under_way[task]
            self._send_backlog(engine, channel, changed)
            changed.set()

        while channel.found and channel.backlog and channel.room(self._runtime.elapsed_us()) > 0:
            size = len(channel.backlog) if channel.transport.at_once == 1 else 1
            bundle = [channel.backlog.popleft() for _ in range(size)]
            sending = asyncio.create_task(self._send(engine, channel, bundle, channel.found))
            channel.under_way[sending] = {alert.alert_id for alert in bundle}
            sending.add_done_callback(ended)

    def _clear_backlogs(self) -> None:
        for channel in self._channels:
            channel.backlog.clear()

    async def _send(
        self, engine: EngineOnLoop, channel: ChannelState, due: list[AlertRow], found: Found
    ) -> None:
        """Send messages to a channel, noting before that they leave and after what came of it."""
        try:
            if channel.failures and not await channel.transport.listens():
                channel.failed(NotDelivered("nobody listens there", is_near=True), self._runtime.elapsed_us())
                return
            sent: list[Sent] = await engine.submit(
                stored_alerts.begin_to_send, self._me, channel.name, due, found.messages
            )
            if not sent:
                return
            messages = [
                message_about(one.alert, one.before, one.was_told, found.now, self._rules.pages)
                for one in sent
            ]
            try:
                await channel.transport.send(messages, self._runtime.now_us() // SECOND_US)
            except NotDelivered as error:
                if channel.failures == 0 and not error.is_gone:
                    log.warning("channel %s did not take a message: %s", channel.name, error)
                channel.failed(error, self._runtime.elapsed_us())
                if not error.is_unknown:
                    await engine.submit(
                        stored_alerts.end_to_send, channel.name, sent, False, error.was_reached
                    )
            else:
                if channel.failures:
                    log.info("channel %s takes messages again", channel.name)
                channel.failures = 0
                await engine.submit(stored_alerts.end_to_send, channel.name, sent, True, True)
        except TesseraError as refusal:
            channel.failed(NotDelivered(refusal.code), self._runtime.elapsed_us())
            log.warning("channel %s has to wait: %s: %s", channel.name, refusal.code, refusal)
        except Exception as error:
            channel.failed(NotDelivered("unforeseen"), self._runtime.elapsed_us())
            log.error("channel %s has to wait: %s", channel.name, type(error).__name__)

    async def _end(self, engine: EngineOnLoop) -> None:
        """Stop sending, and let another node tell."""
        self._clear_backlogs()
        sending: list[asyncio.Task[Any]] = [task for channel in self._channels for task in channel.under_way]
        for task in sending:
            task.cancel()
        await asyncio.gather(*sending, return_exceptions=True)
        for channel in self._channels:
            await channel.transport.close()
        if self._tells:
            with suppress(TesseraError, TimeoutError):
                async with asyncio.timeout(LEAVE_SECONDS):
                    await engine.submit(node_role.leave_role, self._me)
