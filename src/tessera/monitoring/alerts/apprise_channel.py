"""Deliver alerts by email, chat or desktop notification, using Apprise."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from importlib.util import find_spec
from typing import Any, Final

from tessera.core.errors import InvalidRequest
from tessera.core.system.install_hints import HOW_TO_GET_APPRISE
from tessera.monitoring.alerts import chat_text
from tessera.monitoring.alerts.channels import NotDelivered
from tessera.monitoring.alerts.messages import Message, Section, combine
from tessera.monitoring.alerts.rules_file import Channel

APPRISE_TIMEOUT_SECONDS: Final = 60.0
_TITLE_MARGIN_CHARS: Final = 20  # for the line break and the counter that Apprise adds to a title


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
                for body in _bodies(service, title, sections)
            )
            for service, sender in self._services
        ]
        return all(accepted)


def _bodies(service: Any, title: str, sections: list[Section]) -> list[str]:
    """Format an alert for one notification service, such as Slack, and return the texts to send.

    A long alert may be split into several texts to fit a chat service's length limit.
    """
    name = str(service.service_name)
    sent_as = service.resolve_format("text")
    if name in chat_text.HAVE_MENTIONS or sent_as == "markdown":
        sections = [Section(chat_text.without_mentions(section.text), section.link) for section in sections]
    if name not in chat_text.RENDER_MARKDOWN or sent_as != "text":
        return [
            "\n\n".join(
                section.text if section.link is None else f"{section.text}\n{section.link}"
                for section in sections
            )
        ]
    posts = chat_text.code_block_posts(sections, service.body_maxlen - len(title) - _TITLE_MARGIN_CHARS)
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
