"""Which API keys are reported before they expire."""

from contextlib import ExitStack
from pathlib import Path

import pytest

import tessera
from tessera.access import key_expiry
from tessera.errors import Unauthorized
from tests.support.harness import StoreHarness
from tests.support.refusals import refused
from tests.system.cloudflare.databases import Databases

DAY = 86_400


def reported(store, **options):
    return [key.name for key in store.expiring_keys(**options).keys]


def use(holder):
    holder.enqueue(queue="q", kind="k", brief={})


def test_only_keys_in_use_are_reported(harness):
    names = ("producer", "idle worker", "abandoned", "reader")
    producer, worker, abandoned, reader = (harness.key(name=name) for name in names)
    use(abandoned)
    harness.world.pass_seconds(10 * DAY)
    use(producer)
    assert worker.announce_worker("w", ["q"], 1).key_warning is None
    assert reported(harness.store) == []

    harness.world.pass_seconds(2 * DAY)

    assert "expires in" in worker.announce_worker("w", ["q"], 1).key_warning
    assert reported(reader) == ["reader"]
    assert sorted(reported(harness.store)) == ["idle worker", "producer"]
    assert reported(harness.store, own=True) == []


@pytest.mark.external
@pytest.mark.parametrize("engine", ["postgres", "d1"])
def test_remote_engines(engine, request, world):
    with ExitStack() as stack:
        url = stack.enter_context(Databases()).urls[0] if engine == "d1" else request.getfixturevalue("dsn")
        store = stack.enter_context(tessera.open(url, runtime=world.runtime()))
        store.define_queue("q")
        test_only_keys_in_use_are_reported(StoreHarness(world, Path(), store))


def test_an_invalid_request_is_rejected(harness):
    refused(harness, "invalid_request", harness.store.expiring_keys, own="perhaps")


def test_a_replaced_key_is_reported_only_while_it_is_still_used(harness):
    old = harness.key(name="app")
    harness.world.pass_seconds(12 * DAY)
    use(old)
    harness.key(name="app")
    assert reported(harness.store) == []
    harness.world.pass_seconds(60)
    use(old)
    assert reported(harness.store) == ["app"]
    harness.world.pass_seconds(3_601)
    assert reported(harness.store) == []


def test_a_key_for_one_day_is_reported_only_if_work_depends_on_it(harness):
    holder = harness.key(name="job", days=1)
    assert holder.announce_worker("w", ["q"], 1).key_warning is None
    harness.world.pass_seconds(DAY - 100)
    use(holder)
    assert reported(harness.store) == []
    holder.claim("q", "w")
    assert reported(harness.store) == ["job"]


def test_a_busy_store_does_not_hide_a_rarely_used_key(harness, monkeypatch):
    monkeypatch.setattr(key_expiry, "EVENTS_READ_MAX", 2)
    nightly = harness.key(name="nightly")
    harness.world.pass_seconds(12 * DAY)
    for holder in (nightly, *[harness.store] * 3):
        use(holder)

    assert reported(harness.store) == ["nightly"]


def test_an_expired_key_says_what_to_do_and_is_reported_for_a_day(harness):
    holder = harness.key(name="app")
    harness.world.pass_seconds(13 * DAY)
    use(holder)
    harness.world.pass_seconds(DAY + 60)

    with pytest.raises(Unauthorized, match=r"expired at .*`tessera keys issue`"):
        use(holder)
    assert "ago" in harness.store.expiring_keys().keys[0].summary
    harness.world.pass_seconds(DAY)
    assert reported(harness.store) == []
