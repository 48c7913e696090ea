"""Deliver alerts to a channel: a webhook, or email, chat and other services through the Apprise library.

Webhook requests are signed, so that any Standard Webhooks library can verify them.

Chat services must not interpret users' text: `rm *.a *.b` can lose its asterisks, and `@channel` can notify
everyone. Apprise never disables mentions, and it escapes Markdown only for some services. For the other
services that render Markdown, messages are sent in code blocks.
"""

from __future__ import annotations

import asyncio
import base64
import hmac
import logging
import re
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass
from http import HTTPStatus
from importlib.util import find_spec
from typing import Any, Final, Protocol

import httpx
from msgspec import Struct

from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.names import VERSION
from tessera.core.proxies import is_loopback, proxy_for
from tessera.core.retries import retry_after_seconds
from tessera.core.runtime import Runtime
from tessera.core.system.install_hints import HOW_TO_GET_APPRISE
from tessera.monitoring.alerts.messages import Message, Section, combine, trial_message
from tessera.monitoring.alerts.rules_file import Channel, Rules

TIMEOUT_SECONDS: Final = 20.0  # Standard Webhooks recommends 15 to 30
RETRY_AFTER_SECONDS_MAX: Final = 86_400
APPRISE_TIMEOUT_SECONDS: Final = 60.0
_TITLE_MARGIN_CHARS: Final = 20  # for the line break and the counter that Apprise adds to a title
# Services are identified by Apprise's `service_name`.
RENDER_MARKDOWN: Final = frozenset(
    {"Discord", "Fluxer", "Guilded", "Mattermost", "Nextcloud Talk", "Ryver", "Stoat", "Zulip"}
)
HAVE_MENTIONS: Final = RENDER_MARKDOWN | {"Matrix", "Rocket.Chat", "Slack", "Telegram"}
_ZERO_WIDTH_SPACE: Final = "\u200b"
# does not match most email addresses
_MENTION: Final = re.compile(r"(?<![^\W_])@(?=\S)|@(?=everyone|here|room)")
_FENCE: Final = "```"
_INSIDE_FENCE: Final = re.compile(r"`(?=``)")
_SILENCED_LOGGERS: Final = ("httpx", "apprise", "urllib3")  # their request logs may contain secret URLs


class Transport(Protocol):
    """The interface for delivering messages to one channel."""

    concurrency: int  # maximum deliveries in flight; if 1, all due messages are sent as one batch

    async def is_reachable(self) -> bool:
        """Return False if a cheap probe shows that the receiver is down."""

    async def send(self, messages: list[Message], now_seconds: int) -> None:
        """Deliver messages, or raise `NotDelivered`."""

    async def close(self) -> None:
        """Close any open connections."""


def transport_to(channel: Channel) -> Transport:
    """Create the transport for a channel. Raise `InvalidRequest` if the channel cannot be used."""
    for name in _SILENCED_LOGGERS:
        logging.getLogger(name).setLevel(logging.CRITICAL)
    return AppriseTransport(channel) if channel.webhook is None else WebhookTransport(channel)


@dataclass(eq=False)
class NotDelivered(Exception):
    """An alert could not be delivered. The exception's text never contains the URL.

    Attributes:
        is_unknown: The alert may have been delivered despite the error.
        was_reached: The request reached the receiver.
        is_local: The receiver is on this machine, so frequent retries are cheap.
        is_gone: The receiver wants no more messages.
        retry_after_seconds: The delay that the receiver requested.
    """

    reason: str
    _: KW_ONLY
    is_unknown: bool = False
    was_reached: bool = True
    is_local: bool = False
    is_gone: bool = False
    retry_after_seconds: int = 0


class WebhookTransport:
    """A transport that posts messages to a webhook, one HTTP request per message."""

    concurrency = 8

    def __init__(self, channel: Channel) -> None:
        assert channel.webhook is not None
        try:
            self._url = httpx.URL(channel.webhook)
        except httpx.InvalidURL as error:
            raise InvalidRequest(f"channel {channel.name}: the webhook URL is invalid") from error
        self._secrets = channel.secrets
        self._client: httpx.AsyncClient | None = None

    async def is_reachable(self) -> bool:
        """Return False if the webhook is local and its port is closed. Remote hosts are not probed."""
        if not is_loopback(self._url.host):
            return True
        port = self._url.port or (443 if self._url.scheme == "https" else 80)
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                _, writer = await asyncio.open_connection(self._url.host, port)
        except (OSError, TimeoutError):
            return False
        writer.close()
        return True

    async def send(self, messages: list[Message], now_seconds: int) -> None:
        """Post the messages in order. Raise `NotDelivered` at the first failure."""
        for message in messages:
            await self._post(message, now_seconds)

    async def close(self) -> None:
        """Close the HTTP client."""
        if self._client is not None:
            await self._client.aclose()

    async def _post(self, message: Message, now_seconds: int) -> None:
        body = message.body.encode()
        headers = {
            "content-type": "application/json",
            "user-agent": f"tessera/{VERSION}",
            "webhook-id": message.id,
            "webhook-timestamp": str(now_seconds),
            "webhook-signature": " ".join(
                signature(secret, message.id, now_seconds, body) for secret in self._secrets
            ),
        }
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                status, retry_after = await self._status(body, headers)
        except (httpx.ConnectError, httpx.ConnectTimeout) as error:
            is_local = is_loopback(self._url.host)
            raise NotDelivered(
                "could not connect to the webhook", was_reached=False, is_local=is_local
            ) from error
        except TimeoutError as error:
            reason = f"no response within {TIMEOUT_SECONDS:.0f} seconds"
            raise NotDelivered(reason, is_unknown=True) from error
        except httpx.HTTPError as error:
            raise NotDelivered(f"the request failed: {type(error).__name__}", is_unknown=True) from error
        except TesseraError as error:  # an invalid proxy setting
            raise NotDelivered(str(error), was_reached=False) from error
        if 300 <= status < 400:
            raise NotDelivered(
                f"the receiver returned {status}: redirects are not followed, so use the final URL"
            )
        if status == HTTPStatus.GONE:
            raise NotDelivered(
                "the receiver returned 410 Gone: change or remove this webhook in the rules file",
                is_gone=True,
            )
        if not 200 <= status < 300:
            delay = min(retry_after_seconds(retry_after, now_seconds) or 0, RETRY_AFTER_SECONDS_MAX)
            raise NotDelivered(f"the receiver returned {status}", retry_after_seconds=delay)

    async def _status(self, body: bytes, headers: dict[str, str]) -> tuple[int, str]:
        """Post a message, and return the response's status and `Retry-After` header.

        The response body is not read.
        """
        if self._client is None:
            self._client = httpx.AsyncClient(
                transport=httpx.AsyncHTTPTransport(
                    verify=self._url.scheme == "https", proxy=proxy_for(str(self._url))
                ),
                timeout=TIMEOUT_SECONDS,
                follow_redirects=False,
            )
        async with self._client.stream("POST", self._url, content=body, headers=headers) as response:
            return response.status_code, response.headers.get("retry-after", "")


def signature(secret: bytes, message_id: str, at_seconds: int, body: bytes) -> str:
    """Return the Standard Webhooks signature of a message's id, timestamp and body."""
    signed = hmac.digest(secret, f"{message_id}.{at_seconds}.".encode() + body, "sha256")
    return f"v1,{base64.b64encode(signed).decode()}"


class AppriseTransport:
    """A transport that sends through Apprise. Alerts that are due together are combined into one message."""

    concurrency = 1

    def __init__(self, channel: Channel) -> None:
        if find_spec("apprise") is None:
            raise InvalidRequest(f"channel {channel.name} needs Apprise: {HOW_TO_GET_APPRISE}")
        import apprise  # an optional dependency that is slow to import

        # Async mode and service timeouts start threads that would delay the process's exit.
        options = dict[str, Any](async_mode=False, service_timeout=0)
        asset = apprise.AppriseAsset(app_id="Tessera", app_desc="Tessera", http_redirects=False, **options)
        services = apprise.Apprise(asset=asset)
        if not services.add(str(channel.apprise)):
            raise InvalidRequest(
                f"channel {channel.name}: Apprise does not recognize the URL. Run `apprise --details` to see "
                "the URL format of each service"
            )
        self._types: Any = apprise.NotifyType
        self._services: list[tuple[Any, Any]] = []  # each plugin, with an `Apprise` that notifies only it
        for service in services:
            # By default Apprise sends oversized messages, which the service then rejects at every retry.
            if service.overflow_mode == "upstream" and "overflow_mode" not in vars(service):
                service.overflow_mode = apprise.OverflowMode.SPLIT
            self._services.append((service, apprise.Apprise(service, asset=asset)))

    async def is_reachable(self) -> bool:
        """Return True, because there is no cheap way to probe the services that Apprise sends to."""
        return True

    async def send(self, messages: list[Message], now_seconds: int) -> None:
        """Send the messages as one notification. Raise `NotDelivered` if that fails."""
        title, sections = combine(messages)
        is_closing = all(message.is_closing for message in messages)
        kind = self._types.SUCCESS if is_closing else self._types.WARNING
        try:
            async with asyncio.timeout(APPRISE_TIMEOUT_SECONDS):
                delivered = await _run_in_daemon_thread(lambda: self._notify(title, sections, kind))
        except TimeoutError as error:
            raise NotDelivered("the request timed out", is_unknown=True) from error
        if not delivered:  # Apprise logs the reason, but together with the URL, which may be secret
            raise NotDelivered("delivery failed: run `apprise -vv -b test URL` to see why")

    async def close(self) -> None:
        """Do nothing, because no connections are kept open."""

    def _notify(self, title: str, sections: list[Section], kind: Any) -> bool:
        """Send to every service of the channel. Return True if all of them accepted the message."""
        accepted = [
            all(
                sender.notify(body=body, title=title, notify_type=kind, body_format="text")
                for body in _apprise_bodies(service, title, sections)
            )
            for service, sender in self._services
        ]
        return all(accepted)


def _apprise_bodies(service: Any, title: str, sections: list[Section]) -> list[str]:
    """Format an alert for one notification service, such as Slack, and return the texts to send.

    A long alert may be split into several texts to fit a chat service's length limit.
    """
    name = str(service.service_name)
    sent_as = service.resolve_format("text")
    if name in HAVE_MENTIONS or sent_as == "markdown":
        sections = [Section(_without_mentions(section.text), section.link) for section in sections]
    if name not in RENDER_MARKDOWN or sent_as != "text":
        return [
            "\n\n".join(
                section.text if section.link is None else f"{section.text}\n{section.link}"
                for section in sections
            )
        ]
    posts = _code_block_posts(sections, service.body_maxlen - len(title) - _TITLE_MARGIN_CHARS)
    if service.overflow_mode == "upstream":
        return ["\n".join(posts)]
    return posts[:1] if service.overflow_mode == "truncate" else posts


async def _run_in_daemon_thread(work: Callable[[], bool]) -> bool:
    """Run `work` in a daemon thread, which cannot delay the process's exit.

    Return the result of `work`, or False if it raises an exception.
    """
    loop = asyncio.get_running_loop()
    outcome: asyncio.Future[bool] = loop.create_future()

    def resolve(delivered: bool) -> None:
        if not outcome.done():
            outcome.set_result(delivered)

    def run() -> None:
        try:
            delivered = work()
        except Exception:  # not logged, because the message may contain a secret URL
            delivered = False
        with suppress(RuntimeError):  # the event loop has already closed
            loop.call_soon_threadsafe(resolve, delivered)

    threading.Thread(target=run, name="tessera-apprise", daemon=True).start()
    return await outcome


def _without_mentions(text: str) -> str:
    """Put an invisible character after each `@` that would notify a person or a channel."""
    return _MENTION.sub(f"@{_ZERO_WIDTH_SPACE}", text)


def _code_block_posts(sections: Iterable[Section], chars_max: int) -> list[str]:
    """Format sections as code blocks, in posts of at most `chars_max` characters.

    A code block never spans two posts. Links stay outside the blocks, so that they remain clickable.
    """
    posts: list[str] = []
    for block in _code_blocks(sections, chars_max - 2 * len(f"{_FENCE}\n")):
        if posts and len(posts[-1]) + 1 + len(block) <= chars_max:
            posts[-1] += f"\n{block}"
        else:
            posts.append(block)
    return posts


def _code_blocks(sections: Iterable[Section], chars_max: int) -> Iterator[str]:
    for section in sections:
        text = _INSIDE_FENCE.sub(f"`{_ZERO_WIDTH_SPACE}", section.text)
        for start in range(0, len(text), chars_max):
            yield f"{_FENCE}\n{text[start : start + chars_max]}\n{_FENCE}"
        if section.link is not None:
            yield section.link


class Trial(Struct, frozen=True):
    """The result of sending one test message. If the message was not delivered, `says` holds the error."""

    channel: str
    to: str
    arrived: bool
    says: str | None


def trials(rules: Rules, channels: tuple[str, ...], runtime: Runtime) -> list[Trial]:
    """Send a test message to each of the channels concurrently, to find those that are misconfigured."""
    # Create the transports first, because importing Apprise would block the event loop.
    transports = [_transport_or_error(rules.channels[name]) for name in channels]

    async def send_all() -> list[Trial]:
        return list(
            await asyncio.gather(
                *(_send_test(channel, transport, runtime) for channel, transport in transports)
            )
        )

    return asyncio.run(send_all())


def _transport_or_error(channel: Channel) -> tuple[Channel, Transport | InvalidRequest]:
    try:
        return channel, transport_to(channel)
    except InvalidRequest as error:
        return channel, error


async def _send_test(channel: Channel, transport: Transport | InvalidRequest, runtime: Runtime) -> Trial:
    if isinstance(transport, InvalidRequest):
        return Trial(channel.name, channel.shown, arrived=False, says=str(transport))
    now = runtime.now_us()
    try:
        await transport.send([trial_message(runtime.new_id("trial_"), now)], now // SECOND_US)
    except NotDelivered as error:
        return Trial(channel.name, channel.shown, arrived=False, says=str(error))
    finally:
        await transport.close()
    return Trial(channel.name, channel.shown, arrived=True, says=None)
