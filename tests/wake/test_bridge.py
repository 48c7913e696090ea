"""From a store's log to wakes: each event wakes once for each rule, whatever is restarted."""

from __future__ import annotations

from pathlib import Path

import pytest

import tessera
from tessera.queue.models import Event
from tessera.wake.client import Client
from tessera.wake.errors import InvalidRequest
from tessera.wake.event_bridge import Bridge, load_rules
from tests.wake.conftest import Daemon

RULES = """
[[rule]]
name = "ready-reviews"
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
def followed(daemon: Daemon) -> Daemon:
    """A daemon with an endpoint for each repository, and a rules file."""
    daemon.start()
    daemon.register("file", {"path": str(daemon.folder / "api.txt")}, delivery_ack_mode="injected")
    daemon.register("file", {"path": str(daemon.folder / "web.txt")}, name="w", repos=["web"])
    (daemon.folder / "rules.toml").write_text(RULES)
    return daemon


def follow(daemon: Daemon, *options: str, code: int = 0) -> str:
    store, rules = str(daemon.folder / "work.db"), str(daemon.folder / "rules.toml")
    return daemon.run("bridge", "--store", store, "--rules", rules, "--once", *options, code=code).stderr


def test_a_store_that_is_not_there_is_not_made(followed: Daemon) -> None:
    """The bridge says which file is missing, and makes none."""
    said = follow(followed, code=1)

    assert "not_found" in said
    assert f"there is no store at {followed.folder / 'work.db'}" in said
    assert not (followed.folder / "work.db").exists()


def bodies(daemon: Daemon, repo: str) -> list[str]:
    page = daemon.client.call("history", target_repo=repo, include_body=True)
    return [one["body"] for one in page["messages"]]


def test_events_wake_once(followed: Daemon) -> None:
    """Tasks that become claimable wake by queue, answers by kind; starting again, also with a forgotten
    place, wakes nobody twice.
    """
    with tessera.open(str(followed.folder / "work.db")) as store:
        store.define_queue("review", heartbeat_seconds=1)
        store.define_queue("other")
        store.enqueue(queue="review", kind="quick", brief={}, task_id="t1")
        store.enqueue(queue="other", kind="quick", brief={}, task_id="t2")
        follow(followed, "--from-start")
        assert bodies(followed, "api") == ["t1 of review is enqueued (3)"]
        store.enqueue(queue="review", kind="deep", brief={}, task_id="t3")
        for lease in [store.claim("review", "w") for _ in range(2)]:
            store.park(lease.task_id, lease.fencing_token, "need a word")
        for task_id in ("t1", "t3"):
            store.resume(task_id, {"yes": True})
    follow(followed)
    events = [body.split(" (")[0] for body in bodies(followed, "api")]
    assert events == [
        "t1 of review is enqueued",
        "t3 of review is enqueued",
        "t1 of review is resumed",
        "t3 of review is resumed",
    ]
    assert bodies(followed, "web") == ["Task t3 on queue review: resumed."]
    follow(followed)
    (place,) = (followed.folder / "state").glob("bridge-*.json")
    place.unlink()
    follow(followed, "--from-start")
    assert followed.client.call("history")["high_water"] == 5


def test_a_new_bridge_begins_now(followed: Daemon) -> None:
    """Without --from-start what happened before the first start wakes nobody."""
    with tessera.open(str(followed.folder / "work.db")) as store:
        store.define_queue("review")
        store.enqueue(queue="review", kind="quick", brief={})
        follow(followed)
        assert bodies(followed, "api") == []
        store.enqueue(queue="review", kind="quick", brief={}, task_id="later")
    follow(followed)
    assert len(bodies(followed, "api")) == 1


def test_wakes_wait_for_an_endpoint(followed: Daemon) -> None:
    """A wake that nobody can take now is sent as soon as somebody can; others are not held up by it."""
    for one in followed.client.call("endpoints", repo="web")["endpoints"]:
        followed.client.call("detach", endpoint_id=one["endpoint_id"])
    with tessera.open(str(followed.folder / "work.db")) as store:
        store.define_queue("review")
        store.enqueue(queue="review", kind="deep", brief={}, task_id="t1")
        lease = store.claim("review", "w")
        store.park(lease.task_id, lease.fencing_token, "need a word")
        store.resume("t1", {})
    follow(followed, "--from-start")
    assert (len(bodies(followed, "api")), len(bodies(followed, "web"))) == (2, 0)
    followed.register("file", {"path": str(followed.folder / "web.txt")}, name="w2", repos=["web"])
    follow(followed)
    assert (len(bodies(followed, "api")), len(bodies(followed, "web"))) == (2, 1)


def test_what_somebody_can_mend_keeps_a_wake_waiting(
    followed: Daemon, caplog: pytest.LogCaptureFixture
) -> None:
    """While two endpoints are live, or gita lacks the repository, a wake waits like one that nobody can
    take. The log says so once.
    """
    registry = followed.registry.read_text()
    second = followed.register("file", {"path": str(followed.folder / "second.txt")}, name="second")
    with tessera.open(str(followed.folder / "work.db")) as store:
        store.define_queue("review")
        bridge = Bridge(
            followed.client,
            load_rules(followed.folder / "rules.toml"),
            store.events,
            str,
            followed.folder / "state",
        )
        bridge.begin(at_start=False)
        store.enqueue(queue="review", kind="quick", brief={}, task_id="t1")
        bridge.step()
        bridge.step()
        followed.client.call("detach", endpoint_id=second["endpoint_id"])
        followed.registry.write_text(registry.replace(",api,", ",other,"))
        bridge.step()
        assert bodies(followed, "api") == []
        followed.registry.write_text(registry)
        bridge.step()
    assert len(bodies(followed, "api")) == 1
    assert [record.message.split(": ")[1] for record in caplog.records] == ["ambiguous_endpoint"]


def test_a_death_before_the_place_is_kept(followed: Daemon) -> None:
    """A bridge that dies between its wakes and its place wakes nobody twice."""
    with tessera.open(str(followed.folder / "work.db")) as store:
        store.define_queue("review")
        store.enqueue(queue="review", kind="quick", brief={})
        arguments = (
            followed.client,
            load_rules(followed.folder / "rules.toml"),
            store.events,
            lambda task_id: store.task(task_id).kind,
            followed.folder / "state",
        )
        first = Bridge(*arguments)
        first.begin(at_start=True)
        kept = next((followed.folder / "state").glob("bridge-*.json"))
        before = kept.read_bytes()
        first.step()
        kept.write_bytes(before)
        Bridge(*arguments).step()
    assert len(bodies(followed, "api")) == 1


def test_a_damaged_place(followed: Daemon) -> None:
    """A file of the bridge that cannot be read is named, with what to do; that wakes nobody twice."""
    with tessera.open(str(followed.folder / "work.db")) as store:
        store.define_queue("review")
        store.enqueue(queue="review", kind="quick", brief={})
    follow(followed, "--from-start")
    (place,) = (followed.folder / "state").glob("bridge-*.json")
    place.write_bytes(b"")

    assert f"state file {place} is damaged" in follow(followed, code=1)

    place.unlink()
    follow(followed, "--from-start")
    assert len(bodies(followed, "api")) == 1


def test_a_store_keeps_its_name(folder: Path) -> None:
    """The name under which the bridge knows a store is made of the log's first line and never changes."""
    line = Event(1, "2026-12-24T14:56:23.917675Z", "queue_defined", "builds", None, None, None, None, None)
    Bridge(Client(folder / "none"), [], lambda after, limit: [line], str, folder).begin(at_start=True)
    assert [path.name for path in folder.iterdir()] == ["bridge-0cd16e50c83a0d77.json"]


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("", "rule"),
        ("[[rule]]\nname = 'a'", "wake"),
        ("[[rule]]\nname = 'a'\nwake = 'api'\nlater = 1", "later"),
        ("[[rule]]\nname = 'a'\nwake = 'api'\ntext = '{secret}'", "secret"),
        ("[[rule]]\nname = 'a'\nwake = 'api'\ntext = '{queue.name}'", "{event}, {queue}"),
        ("[[rule]]\nname = 'a'\nwake = 'api'\ntext = '{}'", "positional"),
        ("[[rule]]\nname = 'a'\nwake = 'api'\non = 'redy'", "'redy': use ready, queue_defined"),
        ("[[rule]]\nname = 'A b'\nwake = 'api'", "name"),
        ("[[rule]]\nname = 'a'\nwake = 'api'\n[[rule]]\nname = 'a'\nwake = 'web'", "names must be unique"),
        ("not toml", "toml"),
    ],
)
def test_rules_that_are_refused(folder: Path, text: str, says: str) -> None:
    """A rules file with something missing, unknown, doubled or misspelt is refused and says what."""
    path = folder / "rules.toml"
    path.write_text(text)
    with pytest.raises(InvalidRequest) as refused:
        load_rules(path)
    assert says in refused.value.detail
    with pytest.raises(InvalidRequest):
        load_rules(folder / "none.toml")
