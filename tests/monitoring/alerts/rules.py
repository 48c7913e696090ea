"""Helpers that write rules files and run one alert poll without a service."""

from __future__ import annotations

from pathlib import Path

from tessera.core.runtime import Runtime
from tessera.library import Tessera
from tessera.monitoring.alerts import stored_alerts
from tessera.monitoring.alerts.detection import DetectorState, PollResult, detect
from tessera.monitoring.alerts.rows import AlertRow
from tessera.monitoring.alerts.rules_file import Channel, Rule, Rules
from tessera.monitoring.alerts.stored_alerts import name_of_this_node
from tests.monitoring.alerts.receiver import SECRET, Receiver

EVERYTHING = Rules(
    "alerts.toml",
    {"desk": Channel("desk")},
    tuple(Rule(about, ("*",), ("desk",), None, 0, None) for about in ("question", "dead", "stalled", "key")),
    None,
)


def channel(name: str, url: str) -> str:
    """Return the TOML for a webhook channel."""
    return f'[channels.{name}]\nwebhook = "{url}"\nsecret = "{SECRET}"\n'


def written(directory: Path, text: str, **receivers: Receiver) -> str:
    """Write a rules file with a channel for each receiver, followed by `text`. Return its path."""
    file = directory / "alerts.toml"
    file.write_text("".join(channel(name, item.url) for name, item in receivers.items()) + text)
    return str(file)


def poll_once(store: Tessera, runtime: Runtime) -> list[AlertRow]:
    """Run one alert poll up to the start of delivery, and return the alerts that would be sent."""
    engine = store._transport._engine
    me = name_of_this_node(runtime)
    assert engine.submit(stored_alerts.take_role, me).result()
    assert engine.submit(
        stored_alerts.save_poll, me, engine.read(detect, EVERYTHING, DetectorState(), False)
    ).result()
    found: PollResult = engine.read(detect, EVERYTHING, DetectorState(), False)
    sent = engine.submit(stored_alerts.begin_delivery, me, "desk", found.due["desk"], found.messages).result()
    engine.submit(stored_alerts.leave_role, me).result()
    return [delivery.alert for delivery in sent]
