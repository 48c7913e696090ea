"""What a released version has stored opens whole with this one, and this one goes on with it.

`make.sh` has made the data by that version's commands, with questions and what it answered to them.
"""

from __future__ import annotations

import json
import tarfile
from collections import Counter
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

import tessera
from tessera import messages
from tessera.cli.main import main
from tessera.messages.json_rows import Partial, Since
from tessera.testing import World
from tessera.wake.event_bridge import Bridge, load_rules
from tessera.wake.replay import replay
from tests.wake.conftest import Room

HERE = Path(__file__).parent
MINUTE_US = 60_000_000
FIRST = "eda9bea"
VERSIONS = sorted(path.name.removesuffix(".tar.xz") for path in HERE.glob("*.tar.xz"))


@pytest.fixture(params=VERSIONS)
def released(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """A copy of what one version has stored."""
    with tarfile.open(HERE / f"{request.param}.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    return tmp_path


def questions(released: Path, *groups: str) -> Iterator[tuple[str, list[str], Any]]:
    """The questions that begin with one of these words and their answers."""
    for path in sorted((released / "answers").iterdir()):
        noted = json.loads(path.read_text())
        if noted["command"][0] in groups:
            yield path.stem, noted["command"], noted["answer"]


def has(now: Any, then: Any) -> bool:
    """Whether an answer says what an older one said; objects may have gained fields."""
    if isinstance(then, dict):
        return isinstance(now, dict) and all(name in now and has(now[name], then[name]) for name in then)
    if isinstance(then, list):
        return isinstance(now, list) and len(now) == len(then) and all(map(has, now, then))
    return bool(now == then)


def run(*words: str, env: dict[str, str]) -> Any:
    """The answer of a command of this version."""
    result = CliRunner().invoke(main, [*words, "--json"], env=env, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


STORE = ("tasks", "queues", "records", "feeds", "objects", "reflex", "nouns", "keys", "jobs", "events",
         "counts")  # fmt: skip


@pytest.mark.parametrize("kind", ["store", "backup"])
def test_a_store(released: Path, kind: str) -> None:
    """A store, and a backup that is restored, answer every question as before, are whole, and go on: what
    was parked can be resumed, what was submitted is replayed, what waits is claimed.
    """
    path = released / "tessera.db"
    if kind == "backup":
        path = released / "restored.db"
        run("restore", str(released / "backup.db"), env={"TESSERA_STORE": str(path)})
    env = {"TESSERA_STORE": str(path)}
    asked = list(questions(released, *STORE))
    assert len(asked) == 20
    for name, command, then in asked:
        if kind == "backup" and name in ("counts", "task-leased"):
            continue  # a restore ends the leases, and moves the tokens past any handed out since
        now = run(*command, env=env)
        if kind == "backup" and command[0] == "tasks":
            then.pop("fencing_token", None)
        if name == "counts":
            now, then = now["queues"], then["queues"]
        if name == "events":
            now = {"events": now["events"][: len(then["events"])]}
            then = {"events": then["events"]}
        assert has(now, then), name

    with tessera.open(str(path)) as store:
        assert store.verify().ok
        assert store.submit("done", 1, output={"other": True}, idempotency_key="first").replayed
        store.resume("parked", {"licence": "Apache-2.0"})
        lease = store.claim("builds", "now", kinds=["ask"])
        assert lease is not None
        assert lease.inputs[0].input == {"licence": "Apache-2.0"}
        store.submit(lease.task_id, lease.fencing_token, output={}, idempotency_key="now")
        assert store.put_record("facts", "capital", {"of": "Italy"}, expected_version=2).version == 3
        assert store.counts(recount=True).agree
        assert store.verify().ok


@pytest.mark.parametrize("released", [one for one in VERSIONS if one != FIRST], indirect=True)
def test_a_store_with_rules(released: Path) -> None:
    """Its schedule, limit and unique keys hold, and a removed task is still proved and replayed."""
    path = str(released / "rules.db")
    env = {"TESSERA_STORE": path}
    assert run("verify", "--root", str(released / "root.txt"), env=env)["ok"]
    assert has(run("notes", "list", "--task", "first", env=env)["notes"], [{"text": "naïve 🙂"}])
    assert run("enqueue", "builds", "compile", "{}", "--unique-key", "first", env=env)["task_id"] == "first"
    (schedule,) = run("schedules", "list", env=env)["schedules"]
    world = World(now_us=int(datetime.fromisoformat(schedule["next_at"]).timestamp()) * 1_000_000)
    with tessera.open(path, runtime=world.runtime()) as store:
        assert store.submit("removed", 1, output={}, idempotency_key="removed").replayed
        assert [lease.task_id for lease in store.claim_batch("builds", "now", 2)] == ["first"]
        store.reap()
        assert store.counts().queues["nightly"].ready == 1


def test_a_catalog_of_messages(released: Path) -> None:
    """Boxes and ledgers say what they said, the message that was cut off is finished by the next send, and
    a keyed retry finds the first one.
    """
    env = {"TESSERA_CATALOG": str(released / "catalog")}
    asked = list(questions(released, "message"))
    assert len(asked) == 5
    for name, command, then in asked:
        now = run(*command, env=env)
        if name == "sent-maker":
            since = then.pop("coverage")["since"]
            assert now.pop("coverage") == {"_tag": "partial", "since": since, "pending": 1}
        if name == "inbox-reviewer":
            *now, cut_off = now
            assert cut_off["body"] == "cut off\n"
        assert has(now, then), name

    with messages.open(released / "catalog") as mail:
        (first,) = mail.ls("dev4.reviewer", archive=True)
        assert isinstance(mail.sent("dev3.maker").coverage, Partial)
        assert mail.send("dev3.maker", "dev4.reviewer", "cut off") == cut_off["filename"]
        about: Any = {"subject": "pull 7", "tags": ["a", "b"], "idempotency_key": "pull-7"}
        again = mail.send("dev3.maker", "dev4.reviewer", "naïve 🙂", **about)
        assert again == first.filename
        mail.reply("dev4.reviewer", first.filename, "one more")
        assert isinstance(mail.sent("dev3.maker").coverage, Since)
        assert [row.body for row in mail.sent("dev3.maker", include_body=True).messages] == [
            "naïve 🙂\n",
            "second\n",
            "cut off\n",
        ]
        assert all(report.ok for report in mail.verify())


class Here:
    """A client of the service in this process."""

    def __init__(self, room: Room) -> None:
        self.call = room.call


@pytest.fixture
def room(released: Path) -> Iterator[Room]:
    """Today's wake service on the older store, at the time when that was made."""
    (released / "wake").rename(released / "state")
    wakes = json.loads((released / "answers" / "wakes.json").read_text())["answer"]["messages"]
    room = Room(released, World(now_us=max(one["updated_at"] for one in wakes) * 1_000 + MINUTE_US))
    yield room
    room.close()


def test_a_wake_store(released: Path, room: Room) -> None:
    """Every wake is there as it was. One whose endpoint has ended is delivered to a new one, one that
    failed too after a retry. The capture, which has replays in it, is replayed once.
    """
    ((_, _, then),) = (one for one in questions(released, "wake") if one[1][1] == "history")
    now = room.call("history", order="asc")
    left = [one for one in now["messages"] if one["deferred_reason"] == "endpoint_detached"]
    assert [one["idempotency_key"] for one in left] == ["pending"]
    (noted,) = (one for one in then["messages"] if one["idempotency_key"] == "pending")
    noted["deferred_reason"] = "endpoint_detached"  # the first version did not say why it waits
    assert has(now["messages"], then["messages"])

    room.file_endpoint("new", repos=["web"])
    by_key = {one["idempotency_key"]: one["message_id"] for one in then["messages"]}
    cli = {"client_id": "cli", "sender_repo": "cli", "provenance": "cli"}
    assert room.send("pending", "pending", target_repo="web", **cli)["rebound"]
    room.call("retry", message_id=by_key["failed"])
    assert room.send("injected", "injected", target_repo="web", **cli)["message_id"] == by_key["injected"]
    room.step()
    assert {room.message(by_key[key])["state"] for key in ("pending", "failed")} == {"awaiting_ack"}
    text = (released / "new.txt").read_text()
    assert [text.count(f"\n{body}\n") for body in ("pending", "failed", "injected")] == [1, 1, 0]

    lines = (released / "state" / "capture.jsonl").read_bytes().splitlines()
    assert len(lines) == len(then["messages"])
    # The wakes for web had no endpoint when the older version replayed them.
    outcomes = [Counter(one.outcome for one in replay(Here(room), lines)) for _ in range(2)]
    assert outcomes == [{"sent": 3, "deduplicated": len(lines) - 3}, {"deduplicated": len(lines)}]


def test_a_bridge_finds_its_place(released: Path, room: Room) -> None:
    """The bridge goes on where the older one was: what happened meanwhile wakes once, what was before does
    not.
    """
    with tessera.open(str(released / "tessera.db")) as store:
        store.enqueue(queue="builds", kind="compile", brief={}, task_id="meanwhile")
        room.file_endpoint("new")
        before = room.call("history")["high_water"]
        bridge = Bridge(
            Here(room), load_rules(released / "rules.toml"), store.events, str, released / "state"
        )
        bridge.begin(at_start=False)
        while bridge.step():
            pass
    later = room.call("history", after=before, include_body=True)["messages"]
    assert [one["body"] for one in later] == ["Task meanwhile on queue builds: enqueued."]
