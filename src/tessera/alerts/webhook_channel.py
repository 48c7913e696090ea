"""Messages to programs, signed as the Standard Webhooks specification has it: any of its libraries can check
them.
"""

from __future__ import annotations

import asyncio
import base64
import hmac
from email.utils import mktime_tz, parsedate_tz
from http import HTTPStatus
from typing import Final

import httpx

from tessera.alerts.messages import Message
from tessera.alerts.rules_file import Channel
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.names import VERSION
from tessera.core.proxies import is_loopback, proxy_for

ANSWER_SECONDS_MAX: Final = 20.0  # Standard Webhooks recommends 15 to 30
RETRY_AFTER_SECONDS_MAX: Final = 86_400


class NotDelivered(Exception):
    """A message that was not taken, in words without an address. `is_unknown`: it may have been after all.
    `was_reached`: there was somebody to take it. `is_near`: looking again soon costs nothing.
    `is_gone`: the receiver wants no more messages. `retry_after_seconds`: the delay that it requested.
    """

    def __init__(
        self,
        says: str,
        *,
        is_unknown: bool = False,
        was_reached: bool = True,
        is_near: bool = False,
        is_gone: bool = False,
        retry_after_seconds: int = 0,
    ) -> None:
        super().__init__(says)
        self.is_unknown = is_unknown
        self.was_reached = was_reached
        self.is_near = is_near
        self.is_gone = is_gone
        self.retry_after_seconds = retry_after_seconds


class WebhookTransport:
    """A channel to a program. It gets each message by itself."""

    at_once = 8  # messages

    def __init__(self, channel: Channel) -> None:
        assert channel.webhook is not None
        try:
            self._url = httpx.URL(channel.webhook)
        except httpx.InvalidURL as error:
            raise InvalidRequest(f"channel {channel.name}: its webhook is no URL") from error
        self._secrets = channel.secrets
        self._client: httpx.AsyncClient | None = None

    async def listens(self) -> bool:
        """Whether somebody listens, if that is on this machine; True for any other address."""
        if not is_loopback(self._url.host):
            return True
        port = self._url.port or (443 if self._url.scheme == "https" else 80)
        try:
            async with asyncio.timeout(ANSWER_SECONDS_MAX):
                _, writer = await asyncio.open_connection(self._url.host, port)
        except (OSError, TimeoutError):
            return False
        writer.close()
        return True

    async def send(self, messages: list[Message], now_seconds: int) -> None:
        """Deliver messages; raises `NotDelivered` at the first that is not taken."""
        for message in messages:
            await self._post(message, now_seconds)

    async def close(self) -> None:
        """Let go of its connections."""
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
            async with asyncio.timeout(ANSWER_SECONDS_MAX):
                status, retry_after = await self._status(body, headers)
        except (httpx.ConnectError, httpx.ConnectTimeout) as error:
            is_near = is_loopback(self._url.host)
            raise NotDelivered("nobody listens there", was_reached=False, is_near=is_near) from error
        except TimeoutError as error:
            says = f"no answer within {ANSWER_SECONDS_MAX:.0f} seconds"
            raise NotDelivered(says, is_unknown=True) from error
        except httpx.HTTPError as error:
            raise NotDelivered(f"no answer: {type(error).__name__}", is_unknown=True) from error
        except TesseraError as refusal:  # a proxy's setting that names none
            raise NotDelivered(str(refusal), was_reached=False) from refusal
        if 300 <= status < 400:
            raise NotDelivered(
                f"the answer was {status}: redirects are not followed, so name the last address"
            )
        if status == HTTPStatus.GONE:
            raise NotDelivered("the receiver returned 410 Gone: change or remove its webhook", is_gone=True)
        if not 200 <= status < 300:
            delay = _delay_seconds(retry_after, now_seconds)
            raise NotDelivered(f"the answer was {status}", retry_after_seconds=delay)

    async def _status(self, body: bytes, headers: dict[str, str]) -> tuple[int, str]:
        """Post a message. Returns the response's status and `Retry-After` header; the body is not read."""
        if self._client is None:
            self._client = httpx.AsyncClient(
                transport=httpx.AsyncHTTPTransport(
                    verify=self._url.scheme == "https", proxy=proxy_for(str(self._url))
                ),
                timeout=ANSWER_SECONDS_MAX,
                follow_redirects=False,
            )
        async with self._client.stream("POST", self._url, content=body, headers=headers) as answer:
            return answer.status_code, answer.headers.get("retry-after", "")


def _delay_seconds(retry_after: str, now_seconds: int) -> int:
    """Parse a `Retry-After` header, which holds seconds or an HTTP date. Returns 0 if it is invalid."""
    try:
        date = parsedate_tz(retry_after)
        seconds = int(retry_after) if date is None else mktime_tz(date) - now_seconds
    except (ValueError, OverflowError):
        return 0
    return max(0, min(seconds, RETRY_AFTER_SECONDS_MAX))


def signature(secret: bytes, message_id: str, at_seconds: int, body: bytes) -> str:
    """What proves to the receiver who has sent the message, and when."""
    signed = hmac.digest(secret, f"{message_id}.{at_seconds}.".encode() + body, "sha256")
    return f"v1,{base64.b64encode(signed).decode()}"
