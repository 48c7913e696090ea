"""Send test messages, to find a misconfigured channel before a real alert is due."""

from __future__ import annotations

import asyncio

from msgspec import Struct

from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.monitoring.alerts.channels import NotDelivered, Transport, transport_to
from tessera.monitoring.alerts.messages import trial_message
from tessera.monitoring.alerts.rules_file import Channel, Rules


class Trial(Struct, frozen=True):
    """The result of sending one test message. If the message was not delivered, `says` holds the error."""

    channel: str
    to: str
    arrived: bool
    says: str | None


def trials(rules: Rules, channels: tuple[str, ...], runtime: Runtime) -> list[Trial]:
    """Send a test message to each of the channels concurrently."""
    # Create the transports first, because importing Apprise would block the event loop.
    transports = [_transport_to(rules.channels[name]) for name in channels]

    async def send_all() -> list[Trial]:
        return list(
            await asyncio.gather(
                *(_send_test(channel, transport, runtime) for channel, transport in transports)
            )
        )

    return asyncio.run(send_all())


def _transport_to(channel: Channel) -> tuple[Channel, Transport | InvalidRequest]:
    try:
        return channel, transport_to(channel)
    except InvalidRequest as error:
        return channel, error


async def _send_test(channel: Channel, transport: Transport | InvalidRequest, runtime: Runtime) -> Trial:
    if isinstance(transport, InvalidRequest):
        return Trial(channel.name, channel.shown, False, str(transport))
    now = runtime.now_us()
    try:
        await transport.send([trial_message(runtime.new_id("trial_"), now)], now // SECOND_US)
    except NotDelivered as error:
        return Trial(channel.name, channel.shown, False, str(error))
    finally:
        await transport.close()
    return Trial(channel.name, channel.shown, True, None)
