"""Messages to people, by mail, chat or on their desktop: Apprise knows the services."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from importlib.util import find_spec
from typing import Any, Final

from tessera.alerts import chat_text
from tessera.alerts.messages import Message, Section, together
from tessera.alerts.rules_file import Channel
from tessera.alerts.webhook_channel import NotDelivered
from tessera.core.errors import InvalidRequest
from tessera.core.names import HOW_TO_GET_APPRISE

ANSWER_SECONDS_MAX: Final = 60.0
_TITLE_MARGIN_CHARS: Final = 20  # for the line break and the counter that Apprise adds to a title


class AppriseTransport:
    """A channel to people. What is to be told at one time is one message."""

    at_once = 1

    def __init__(self, channel: Channel) -> None:
        if find_spec("apprise") is None:
            raise InvalidRequest(f"channel {channel.name} needs Apprise: {HOW_TO_GET_APPRISE}")
        import apprise  # an extra, and slow to load

        # With a mode and a timeout of its own it keeps threads, for which the end of the program would wait.
        own = dict[str, Any](async_mode=False, service_timeout=0)
        asset = apprise.AppriseAsset(app_id="Tessera", app_desc="Tessera", http_redirects=False, **own)
        services = apprise.Apprise(asset=asset)
        if not services.add(str(channel.apprise)):
            raise InvalidRequest(
                f"channel {channel.name}: Apprise does not understand its URL. `apprise --details` shows how "
                "that of each service is written"
            )
        self._types: Any = apprise.NotifyType
        self._services: list[tuple[Any, Any]] = []  # each plugin, with an `Apprise` that notifies only it
        for service in services:
            # By default Apprise sends oversized messages, which the service then rejects at every retry.
            if service.overflow_mode == "upstream" and "overflow_mode" not in vars(service):
                service.overflow_mode = apprise.OverflowMode.SPLIT
            self._services.append((service, apprise.Apprise(service, asset=asset)))

    async def listens(self) -> bool:
        """Nobody can tell."""
        return True

    async def send(self, messages: list[Message], now_seconds: int) -> None:
        """Deliver messages as one; raises `NotDelivered` if the service does not take it."""
        title, sections = together(messages)
        is_end = all(message.is_end for message in messages)
        kind = self._types.SUCCESS if is_end else self._types.WARNING
        try:
            async with asyncio.timeout(ANSWER_SECONDS_MAX):
                took = await _in_a_thread(lambda: self._notify(title, sections, kind))
        except TimeoutError as error:
            raise NotDelivered("no answer in time", is_unknown=True) from error
        if not took:  # its log says why, with the address
            raise NotDelivered("the service did not take it: `apprise -vv -b trial URL` says why")

    async def close(self) -> None:
        """Nothing is kept open."""

    def _notify(self, title: str, sections: list[Section], kind: Any) -> bool:
        """Send to every service of the channel. Returns True if all of them accepted the message."""
        accepted = [
            all(
                sender.notify(body=body, title=title, notify_type=kind, body_format="text")
                for body in _bodies(service, title, sections)
            )
            for service, sender in self._services
        ]
        return all(accepted)


def _bodies(service: Any, title: str, sections: list[Section]) -> list[str]:
    """Format a message for one service. Returns the body of each post."""
    name, sent_as = str(service.service_name), service.resolve_format("text")
    if name in chat_text.HAVE_MENTIONS or sent_as == "markdown":
        sections = [Section(chat_text.without_mentions(one.text), one.link) for one in sections]
    if name not in chat_text.RENDER_MARKDOWN or sent_as != "text":
        return ["\n\n".join(one.text if one.link is None else f"{one.text}\n{one.link}" for one in sections)]
    posts = chat_text.code_block_posts(sections, service.body_maxlen - len(title) - _TITLE_MARGIN_CHARS)
    if service.overflow_mode == "upstream":
        return ["\n".join(posts)]
    return posts[:1] if service.overflow_mode == "truncate" else posts


async def _in_a_thread(work: Callable[[], bool]) -> bool:
    """Do something in a thread of its own. When the program ends, it does not wait for this one."""
    loop = asyncio.get_running_loop()
    outcome: asyncio.Future[bool] = loop.create_future()

    def settle(took: bool) -> None:
        if not outcome.done():
            outcome.set_result(took)

    def run() -> None:
        try:
            took = work()
        except Exception:  # what it says may hold an address
            took = False
        with suppress(RuntimeError):  # the loop has ended meanwhile
            loop.call_soon_threadsafe(settle, took)

    threading.Thread(target=run, name="tessera-apprise", daemon=True).start()
    return await outcome
