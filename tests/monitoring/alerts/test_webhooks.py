"""Webhook delivery follows Standard Webhooks."""

from __future__ import annotations

import base64
import time
from collections.abc import Iterator
from contextlib import closing
from email.utils import formatdate
from pathlib import Path

import pytest

from tessera.library import Tessera
from tessera.monitoring.alerts.channels import TIMEOUT_SECONDS
from tessera.testing import World
from tests.monitoring.alerts.polling import ManualNotifier, park_with
from tests.monitoring.alerts.receiver import SECRET, Receiver
from tests.monitoring.alerts.rules import written


@pytest.fixture
def notifier(store: Tessera, world: World, tmp_path: Path, receiver: Receiver) -> Iterator[ManualNotifier]:
    """A notifier that sends the questions of queue `q` to the receiver."""
    store.define_queue("q")
    file = written(tmp_path, '[[rules]]\nwhen = "question"\ntell = ["desk"]\n', desk=receiver)
    with closing(ManualNotifier(store, file, world)) as notifier:
        yield notifier


def test_410_disables_the_channel(
    store: Tessera,
    world: World,
    notifier: ManualNotifier,
    receiver: Receiver,
    caplog: pytest.LogCaptureFixture,
) -> None:
    """After a 410 nothing is retried or sent, and one error is logged."""
    receiver.status = 410
    for _ in range(3):
        park_with(store, ["which one?"])
        notifier.poll()
        world.pass_seconds(700)

    assert len(receiver.refused) == 1
    assert caplog.text.count("channel desk is disabled until the service restarts") == 1


@pytest.mark.parametrize(
    ("header", "seconds"),
    [("900", 900), ("date", 900), ("9" * 30, 86_400), ("soon", 2), ("-5", 2), ("1 Jan 99999 00:00 GMT", 2)],
)
def test_retry_after_delays_the_next_attempt(
    store: Tessera, world: World, notifier: ManualNotifier, receiver: Receiver, header: str, seconds: int
) -> None:
    """The header holds seconds or a date, up to a day. An invalid one leaves the usual backoff."""
    receiver.status = 429
    receiver.headers["retry-after"] = (
        formatdate(time.time() + 900, usegmt=True) if header == "date" else header
    )
    park_with(store, ["which one?"])
    notifier.poll()
    receiver.status = 204

    world.pass_seconds(seconds * 0.9)
    notifier.poll()
    assert (len(receiver.refused), receiver.got) == (1, [])
    world.pass_seconds(seconds * 0.1 + 1)
    notifier.poll()
    assert len(receiver.got) == 1


def test_the_backoff_doubles(
    store: Tessera, world: World, notifier: ManualNotifier, receiver: Receiver
) -> None:
    """Each consecutive failure doubles the delay before the next attempt."""
    receiver.status = 500
    park_with(store, ["which one?"])
    notifier.poll()

    for attempts, seconds in enumerate((2, 4, 8), start=1):
        world.pass_seconds(seconds - 0.5)
        notifier.poll()
        assert len(receiver.refused) == attempts
        world.pass_seconds(0.5)
        notifier.poll()
        assert len(receiver.refused) == attempts + 1


def test_each_secret_signs_the_message(
    store: Tessera, world: World, tmp_path: Path, receiver: Receiver
) -> None:
    """A receiver that knows only the old secret still verifies the message."""
    new = f"whsec_{base64.b64encode(bytes(32)).decode()}"
    file = Path(written(tmp_path, '[[rules]]\nwhen = "question"\ntell = ["desk"]\n', desk=receiver))
    file.write_text(file.read_text().replace(f'"{SECRET}"', f'["{new}", "{SECRET}"]'))
    store.define_queue("q")
    park_with(store, ["which one?"])
    with closing(ManualNotifier(store, str(file), world)) as notifier:
        notifier.poll()

    assert (len(receiver.got), len(set(receiver.signatures))) == (1, 2)


def test_the_timeout_is_in_the_recommended_range() -> None:
    """Standard Webhooks recommends 15 to 30 seconds."""
    assert 15 <= TIMEOUT_SECONDS <= 30


def test_a_local_receiver_is_retried_every_second(
    store: Tessera, world: World, notifier: ManualNotifier, receiver: Receiver
) -> None:
    """The delay does not grow with the length of the outage."""
    receiver.close()
    task_ids = park_with(store, ["which one?"])
    for _ in range(10):
        notifier.poll()
        world.pass_seconds(1)

    with closing(Receiver(receiver.port)) as restarted:
        notifier.poll()
        assert [message.data["task_ids"] for message in restarted.got] == [task_ids]


@pytest.mark.costly
def test_one_poll_delivers_every_due_alert(
    store: Tessera, notifier: ManualNotifier, receiver: Receiver
) -> None:
    """Deliveries are not limited to eight per poll, and none is sent twice."""
    task_ids = park_with(store, ["which one?"] * 40)
    notifier.poll()
    assert sorted(got.data["task_ids"][0] for got in receiver.got) == sorted(task_ids)
    notifier.poll()
    assert len(receiver.got) == 40


def test_retries_rotate_through_the_due_alerts(
    store: Tessera, world: World, notifier: ManualNotifier, receiver: Receiver
) -> None:
    """A message that the receiver always rejects therefore cannot block the others."""
    receiver.status = 400
    for _ in range(3):
        park_with(store, ["which one?"])
        notifier.poll()
        world.pass_seconds(10)

    assert [[sent.times for sent in alert.sent] for alert in store.alerts().alerts] == [[1], [1], [1]]
