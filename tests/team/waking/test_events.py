"""The bridge from a store's event log to wakes: one wake per event and rule, even across restarts."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest

import tessera
from tessera.core.runtime import real_runtime
from tessera.queue.models import Event
from tessera.team.waking.bridge import Bridge, EventWakes
from tessera.team.waking.rules import load_rules
from tessera.wake.client import Client
from tessera.wake.errors import InvalidRequest
from tests.wake.conftest import Daemon

RULES = """
[[rule]]
name = "reviews"
on = ["enqueued", "resumed"]
queue = "review"
wake = "api"
text = "{task_id} of {queue} is {event} ({seq})"

[[rule]]
name = "answers"
on = "resumed"
kind = "deep"
wake = "web"
"""


@pytest.fixture
def bridged(daemon: Daemon) -> Daemon:
    """Start a daemon with an endpoint for each repository, and write a rules file."""
    daemon.start()
    daemon.register("file", {"path": str(daemon.directory / "api.txt")}, delivery_ack_mode="injected")
    daemon.register("file", {"path": str(daemon.directory / "web.txt")}, name="w", repos=["web"])
    (daemon.directory / "rules.toml").write_text(RULES)
    return daemon


def run_bridge(daemon: Daemon, *options: str, code: int = 0) -> str:
    store = str(daemon.directory / "work.db")
    rules = str(daemon.directory / "rules.toml")
    return daemon.run("bridge", "--store", store, "--rules", rules, "--once", *options, code=code).stderr


def test_missing_store_is_not_created(bridged: Daemon) -> None:
    """The error names the missing file."""
    stderr = run_bridge(bridged, code=1)

    assert "not_found" in stderr
    assert f"there is no store at {bridged.directory / 'work.db'}" in stderr
    assert not (bridged.directory / "work.db").exists()


def bodies(daemon: Daemon, repo: str) -> list[str]:
    page = daemon.client.call("history", target_repo=repo, include_body=True)
    return [message["body"] for message in page["messages"]]


@pytest.mark.costly
def test_each_event_sends_one_wake(bridged: Daemon) -> None:
    """Rules match by queue and by kind. A restart sends no duplicates, even if the cursor was lost."""
    with tessera.open(str(bridged.directory / "work.db")) as store:
        store.define_queue("review")
        store.define_queue("other")
        store.enqueue(queue="review", kind="quick", brief={}, task_id="t1")
        store.enqueue(queue="other", kind="quick", brief={}, task_id="t2")
        run_bridge(bridged, "--from-start")
        assert bodies(bridged, "api") == ["t1 of review is enqueued (3)"]
        store.enqueue(queue="review", kind="deep", brief={}, task_id="t3")
        for lease in [store.claim("review", "w") for _ in range(2)]:
            store.park(lease.task_id, lease.fencing_token, "need a word")
        for task_id in ("t1", "t3"):
            store.resume(task_id, {"yes": True})
    run_bridge(bridged)
    events = [body.split(" (")[0] for body in bodies(bridged, "api")]
    assert events == [
        "t1 of review is enqueued",
        "t3 of review is enqueued",
        "t1 of review is resumed",
        "t3 of review is resumed",
    ]
    assert bodies(bridged, "web") == ["Task t3 on queue review: resumed."]
    run_bridge(bridged)
    (state_file,) = (bridged.directory / "state").glob("bridge-*.json")
    state_file.unlink()
    run_bridge(bridged, "--from-start")
    assert bridged.client.call("history")["high_water"] == 5


def test_new_bridge_skips_earlier_events(bridged: Daemon) -> None:
    """Without --from-start, events from before the first run send no wakes."""
    with tessera.open(str(bridged.directory / "work.db")) as store:
        store.define_queue("review")
        store.enqueue(queue="review", kind="quick", brief={})
        run_bridge(bridged)
        assert bodies(bridged, "api") == []
        store.enqueue(queue="review", kind="quick", brief={}, task_id="later")
    run_bridge(bridged)
    assert len(bodies(bridged, "api")) == 1


@pytest.mark.costly
def test_wakes_wait_for_an_endpoint(bridged: Daemon) -> None:
    """An undeliverable wake is sent once an endpoint exists, and does not block other wakes."""
    for endpoint in bridged.client.call("endpoints", repo="web")["endpoints"]:
        bridged.client.call("detach", endpoint_id=endpoint["endpoint_id"])
    with tessera.open(str(bridged.directory / "work.db")) as store:
        store.define_queue("review")
        store.enqueue(queue="review", kind="deep", brief={}, task_id="t1")
        lease = store.claim("review", "w")
        store.park(lease.task_id, lease.fencing_token, "need a word")
        store.resume("t1", {})
    run_bridge(bridged, "--from-start")
    assert (len(bodies(bridged, "api")), len(bodies(bridged, "web"))) == (2, 0)
    bridged.register("file", {"path": str(bridged.directory / "web.txt")}, name="w2", repos=["web"])
    run_bridge(bridged)
    assert (len(bodies(bridged, "api")), len(bodies(bridged, "web"))) == (2, 1)


def test_fixable_errors_keep_a_wake_waiting(bridged: Daemon, caplog: pytest.LogCaptureFixture) -> None:
    """A wake waits while the endpoint is ambiguous or gita lacks the repository. Each is logged once."""
    registry = bridged.registry.read_text()
    second = bridged.register("file", {"path": str(bridged.directory / "second.txt")}, name="second")
    with tessera.open(str(bridged.directory / "work.db")) as store:
        store.define_queue("review")
        rules = load_rules(bridged.directory / "rules.toml")
        state = bridged.directory / "state"
        bridge = Bridge(store, "work", bridged.client, rules, state, real_runtime())
        bridge.step()
        store.enqueue(queue="review", kind="quick", brief={}, task_id="t1")
        bridge.step()
        bridge.step()
        bridged.client.call("detach", endpoint_id=second["endpoint_id"])
        bridged.registry.write_text(registry.replace(",api,", ",other,"))
        bridge.step()
        assert bodies(bridged, "api") == []
        bridged.registry.write_text(registry)
        bridge.step()
    assert len(bodies(bridged, "api")) == 1
    assert [record.message.split(": ")[1] for record in caplog.records] == [
        "ambiguous_endpoint",
        "unknown_repo",
    ]


@pytest.mark.costly
def test_crash_before_saving_the_cursor_sends_no_duplicates(bridged: Daemon) -> None:
    """A bridge that crashes after sending its wakes does not send them again."""
    with tessera.open(str(bridged.directory / "work.db")) as store:
        store.define_queue("review")
        run_bridge(bridged)
        store.enqueue(queue="review", kind="quick", brief={})
    kept = next((bridged.directory / "state").glob("bridge-*.json"))
    before = kept.read_bytes()
    run_bridge(bridged)
    kept.write_bytes(before)
    run_bridge(bridged)
    assert len(bodies(bridged, "api")) == 1


@pytest.mark.costly
def test_damaged_state_file_is_reported(bridged: Daemon) -> None:
    """The error names the file, and deleting the file causes no duplicate wakes."""
    with tessera.open(str(bridged.directory / "work.db")) as store:
        store.define_queue("review")
        store.enqueue(queue="review", kind="quick", brief={})
    run_bridge(bridged, "--from-start")
    (state_file,) = (bridged.directory / "state").glob("bridge-*.json")
    state_file.write_bytes(b"")

    assert f"state file {state_file} is damaged" in run_bridge(bridged, code=1)

    state_file.unlink()
    run_bridge(bridged, "--from-start")
    assert len(bodies(bridged, "api")) == 1


def test_state_file_name_is_stable(directory: Path) -> None:
    """The state file's name is derived from the store's first event and must never change."""
    line = Event(1, "2026-12-24T14:56:23.917675Z", "queue_defined", "builds", None, None, None, None, None)
    EventWakes(
        Mock(events=lambda after, limit: [line]), Client(directory / "none"), [], directory, True
    ).step([])
    assert [path.name for path in directory.iterdir()] == ["bridge-0cd16e50c83a0d77.json"]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", "rule"),
        ("[[rule]]\nname = 'a'", "wake"),
        ("[[rule]]\nname = 'a'\nwake = 'api'\nlater = 1", "later"),
        ("[[rule]]\nname = 'a'\nwake = 'api'\ntext = '{secret}'", "secret"),
        ("[[rule]]\nname = 'a'\nwake = 'api'\ntext = '{queue.name}'", "{event}, {queue}"),
        ("[[rule]]\nname = 'a'\nwake = 'api'\ntext = '{}'", "positional"),
        (
            "[[rule]]\nname = 'a'\nwake = 'api'\non = 'redy'",
            "'redy' in a rule's `on` field; valid events: ready, queue_defined",
        ),
        ("[[rule]]\nname = 'A b'\nwake = 'api'", "name"),
        ("[[rule]]\nname = 'a'\nwake = 'api'\n[[rule]]\nname = 'a'\nwake = 'web'", "names must be unique"),
        ("not toml", "toml"),
    ],
)
def test_invalid_rules_are_rejected(directory: Path, text: str, expected: str) -> None:
    """The error names the missing, unknown, duplicated or misspelt item."""
    path = directory / "rules.toml"
    path.write_text(text)
    with pytest.raises(InvalidRequest) as raised:
        load_rules(path)
    assert expected in raised.value.detail
    with pytest.raises(InvalidRequest):
        load_rules(directory / "none.toml")
