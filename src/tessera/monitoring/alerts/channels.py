"""Deliver alerts to webhooks, signed so that any Standard Webhooks library can verify them."""

from __future__ import annotations

import asyncio
import base64
import hmac
from dataclasses import KW_ONLY, dataclass
from http import HTTPStatus
from typing import Final

import httpx

from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.names import VERSION
from tessera.core.network.proxies import is_loopback, proxy_for
from tessera.core.network.retry_after import delay_seconds
from tessera.monitoring.alerts.messages import Message
from tessera.monitoring.alerts.rules_file import Channel

TIMEOUT_SECONDS: Final = 20.0  # Standard Webhooks recommends 15 to 30
RETRY_AFTER_SECONDS_MAX: Final = 86_400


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
            delay = _delay_seconds(retry_after, now_seconds)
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


def _delay_seconds(retry_after: str, now_seconds: int) -> int:
    """Parse a `Retry-After` header, which holds seconds or an HTTP date. Return 0 if it is invalid."""
    return min(delay_seconds(retry_after, now_seconds) or 0, RETRY_AFTER_SECONDS_MAX)


def signature(secret: bytes, message_id: str, at_seconds: int, body: bytes) -> str:
    """Return the Standard Webhooks signature of a message's id, timestamp and body."""
    signed = hmac.digest(secret, f"{message_id}.{at_seconds}.".encode() + body, "sha256")
    return f"v1,{base64.b64encode(signed).decode()}"
