"""Files with rules, and one look by rules that tell of everything, for tests without a service."""

from __future__ import annotations

from pathlib import Path

from tessera.alerts import node_role, stored_alerts
from tessera.alerts.detection import Found, Known, detect
from tessera.alerts.node_role import name_of_this_node
from tessera.alerts.rows import AlertRow
from tessera.alerts.rules_file import Channel, Rule, Rules
from tessera.core.clock_and_chance import Runtime
from tessera.library import Tessera
from tests.alerts.receiver import SECRET, Receiver

EVERYTHING = Rules(
    "alerts.toml",
    {"desk": Channel("desk")},
    tuple(Rule(about, ("*",), ("desk",), None, 0, None) for about in ("question", "dead", "stalled")),
    None,
)


def channel(name: str, url: str) -> str:
    """A channel of a file that leads to a webhook."""
    return f'[channels.{name}]\nwebhook = "{url}"\nsecret = "{SECRET}"\n'


def written(folder: Path, text: str, **receivers: Receiver) -> str:
    """A file with channels to some receivers, and below them the text of its rules."""
    file = folder / "alerts.toml"
    file.write_text("".join(channel(name, one.url) for name, one in receivers.items()) + text)
    return str(file)


def look_once(store: Tessera, runtime: Runtime) -> list[AlertRow]:
    """Do once what a service does again and again, up to the moment when its messages leave: about these."""
    engine, me = store._door._engine, name_of_this_node(runtime)
    assert engine.submit(node_role.take_role, me).result()
    assert engine.submit(
        stored_alerts.store_found, me, engine.read(detect, EVERYTHING, Known(), False)
    ).result()
    found: Found = engine.read(detect, EVERYTHING, Known(), False)
    sent = engine.submit(stored_alerts.begin_to_send, me, "desk", found.due["desk"], found.messages).result()
    engine.submit(node_role.leave_role, me).result()
    return [one.alert for one in sent]
