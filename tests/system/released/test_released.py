"""Data stored by a released version opens completely in this version and remains usable.

`make.sh` created the data with that version's commands, and recorded some queries with their output.
TESSERA_LONG=1 also opens the current version's PostgreSQL store.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

import tessera
from tessera import messages
from tessera.cli.main import main
from tessera.messages.json_rows import Partial, Since
from tessera.team.waking.bridge import Bridge
from tessera.team.waking.rules import load_rules
from tessera.testing import World
from tessera.wake.capture_log import replay
from tests.system.released.fixtures import VERSIONS, load_dump, thorough
from tests.wake.conftest import WakeHarness

pytestmark = [pytest.mark.empty_database, pytest.mark.costly]


MINUTE_US = 60_000_000
FIRST = "eda9bea"
WITHOUT_DUMP = "b0bfd7b"


def recorded_commands(released: Path, *groups: str) -> Iterator[tuple[str, list[str], Any]]:
    """Yield the name, arguments and output of each recorded command in one of the command `groups`."""
    for path in sorted((released / "answers").iterdir()):
        recorded = json.loads(path.read_text())
        if recorded["command"][0] in groups:
            yield path.stem, recorded["command"], recorded["answer"]


def matches(now: Any, then: Any) -> bool:
    """Return True if the current output matches the recorded output. Objects may have gained fields."""
    if isinstance(then, dict):
        return isinstance(now, dict) and all(name in now and matches(now[name], then[name]) for name in then)
    if isinstance(then, list):
        return isinstance(now, list) and len(now) == len(then) and all(map(matches, now, then))
    return bool(now == then)


def run(*args: str, env: dict[str, str]) -> Any:
    """Run a command of this version and return its JSON output."""
    result = CliRunner().invoke(main, [*args, "--json"], env=env, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


STORE_GROUPS = ("tasks", "queues", "records", "feeds", "objects", "reflex", "nouns", "keys", "jobs", "events",
                "counts")  # fmt: skip


@pytest.mark.parametrize(
    ("released", "kind"),
    [(version, kind) for version in VERSIONS for kind in ("store", "backup")]
    + [(version, "postgres") for version in thorough(VERSIONS) if version != WITHOUT_DUMP],
    indirect=["released"],
)
def test_a_store_opens_and_remains_usable(released: Path, kind: str, request: pytest.FixtureRequest) -> None:
    """A file, a restored backup and a database return the recorded output, verify and remain usable.

    A parked task can be resumed and claimed, and a repeated submit is replayed.
    """
    path: Path | str = released / "tessera.db"
    if kind == "postgres":
        path = load_dump(released / "tessera.sql", request.getfixturevalue("dsn"))
    if kind == "backup":
        path = released / "restored.db"
        run("restore", str(released / "backup.db"), env={"TESSERA_STORE": str(path)})
    env = {"TESSERA_STORE": str(path)}
    commands = list(recorded_commands(released, *STORE_GROUPS))
    assert len(commands) == 20
    for name, command, then in commands:
        if kind == "backup" and name in ("counts", "task-leased"):
            continue  # a restore ends all leases and advances the fencing tokens
        now = run(*command, env=env)
        if kind == "backup" and command[0] == "tasks":
            then.pop("fencing_token", None)
        if name == "counts":
            now, then = now["queues"], then["queues"]
        if name == "events":
            now = {"events": now["events"][: len(then["events"])]}
            then = {"events": then["events"]}
        assert matches(now, then), name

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


@pytest.mark.parametrize("released", [version for version in VERSIONS if version != FIRST], indirect=True)
def test_a_store_with_rules(released: Path) -> None:
    """The schedule, limit and unique keys still apply, and a removed task can be verified and replayed."""
    path = str(released / "rules.db")
    env = {"TESSERA_STORE": path}
    assert run("verify", "--root", str(released / "root.txt"), env=env)["ok"]
    assert matches(run("notes", "list", "--task", "first", env=env)["notes"], [{"text": "naïve 🙂"}])
    assert run("enqueue", "builds", "compile", "{}", "--unique-key", "first", env=env)["task_id"] == "first"
    (schedule,) = run("schedules", "list", env=env)["schedules"]
    world = World(now_us=int(datetime.fromisoformat(schedule["next_at"]).timestamp()) * 1_000_000)
    with tessera.open(path, runtime=world.runtime()) as store:
        assert store.submit("removed", 1, output={}, idempotency_key="removed").replayed
        assert [lease.task_id for lease in store.claim_batch("builds", "now", 2)] == ["first"]
        store.reap()
        assert store.counts().queues["nightly"].ready == 1


def test_a_catalog_of_messages(released: Path) -> None:
    """Mailboxes and ledgers are unchanged, and sending continues to work.

    The next send completes the interrupted message, and a retry with an idempotency key finds the original.
    """
    env = {"TESSERA_CATALOG": str(released / "catalog")}
    commands = list(recorded_commands(released, "message"))
    assert len(commands) == 5
    for name, command, then in commands:
        now = run(*command, env=env)
        if name == "sent-maker":
            since = then.pop("coverage")["since"]
            assert now.pop("coverage") == {"_tag": "partial", "since": since, "pending": 1}
        if name == "inbox-reviewer":
            *now, cut_off = now
            assert cut_off["body"] == "cut off\n"
        assert matches(now, then), name

    with messages.open(released / "catalog") as mail:
        (first,) = mail.ls("dev4.reviewer", archive=True)
        assert isinstance(mail.sent("dev3.maker").coverage, Partial)
        assert mail.send("dev3.maker", "dev4.reviewer", "cut off") == cut_off["filename"]
        options: Any = {"subject": "pull 7", "tags": ["a", "b"], "idempotency_key": "pull-7"}
        again = mail.send("dev3.maker", "dev4.reviewer", "naïve 🙂", **options)
        assert again == first.filename
        mail.reply("dev4.reviewer", first.filename, "one more")
        assert isinstance(mail.sent("dev3.maker").coverage, Since)
        assert [row.body for row in mail.sent("dev3.maker", include_body=True).messages] == [
            "naïve 🙂\n",
            "second\n",
            "cut off\n",
        ]
        assert all(report.ok for report in mail.verify())


class InProcessClient:
    """An in-process client of the wake service."""

    def __init__(self, wake_harness: WakeHarness) -> None:
        self.call = wake_harness.call


@pytest.fixture
def wake_harness(released: Path) -> Iterator[WakeHarness]:
    """The current wake service on the released store, with its clock a minute after the last update."""
    (released / "wake").rename(released / "state")
    wakes = json.loads((released / "answers" / "wakes.json").read_text())["answer"]["messages"]
    wake_harness = WakeHarness(
        released, World(now_us=max(message["updated_at"] for message in wakes) * 1_000 + MINUTE_US)
    )
    yield wake_harness
    wake_harness.close()


def test_a_wake_store(released: Path, wake_harness: WakeHarness) -> None:
    """Every wake is preserved and can still be delivered.

    A wake whose endpoint was detached goes to a new endpoint, as does a failed wake after a retry. The
    capture file, which itself contains replays, is replayed only once.
    """
    ((_, _, then),) = (entry for entry in recorded_commands(released, "wake") if entry[1][1] == "history")
    now = wake_harness.call("history", order="asc")
    left = [message for message in now["messages"] if message["deferred_reason"] == "endpoint_detached"]
    assert [message["idempotency_key"] for message in left] == ["pending"]
    (recorded,) = (message for message in then["messages"] if message["idempotency_key"] == "pending")
    recorded["deferred_reason"] = "endpoint_detached"  # the first release did not record this reason
    assert matches(now["messages"], then["messages"])

    ((_, _, listed),) = (entry for entry in recorded_commands(released, "wake") if entry[1][1] == "endpoints")
    kept = ("endpoint_id", "name", "kind", "repos", "target", "delivery_ack_mode", "delivery_max_attempts")
    endpoints = [{name: endpoint[name] for name in kept} for endpoint in listed["endpoints"]]
    assert matches(wake_harness.call("endpoints")["endpoints"], endpoints)

    wake_harness.file_endpoint("new", repos=["web"])
    by_key = {message["idempotency_key"]: message["message_id"] for message in then["messages"]}
    cli = {"client_id": "cli", "sender_repo": "cli", "provenance": "cli"}
    assert wake_harness.send("pending", "pending", target_repo="web", **cli)["rebound"]
    wake_harness.call("retry", message_id=by_key["failed"])
    assert (
        wake_harness.send("injected", "injected", target_repo="web", **cli)["message_id"]
        == by_key["injected"]
    )
    wake_harness.step()
    assert {wake_harness.message(by_key[key])["state"] for key in ("pending", "failed")} == {"awaiting_ack"}
    text = (released / "new.txt").read_text()
    assert [text.count(f"\n{body}\n") for body in ("pending", "failed", "injected")] == [1, 1, 0]

    lines = (released / "state" / "capture.jsonl").read_bytes().splitlines()
    assert len(lines) == len(then["messages"])
    # The wakes for `web` had no endpoint when the released version replayed them.
    outcomes = [
        Counter(result.outcome for result in replay(InProcessClient(wake_harness), lines)) for _ in range(2)
    ]
    assert outcomes == [{"sent": 3, "deduplicated": len(lines) - 3}, {"deduplicated": len(lines)}]


def test_a_bridge_resumes_from_its_cursor(released: Path, wake_harness: WakeHarness) -> None:
    """A released rule wakes an agent, and only the events after the released cursor are announced."""
    with tessera.open(str(released / "tessera.db")) as store:
        store.enqueue(queue="builds", kind="compile", brief={}, task_id="meanwhile")
        wake_harness.file_endpoint("new")
        before = wake_harness.call("history")["high_water"]
        (rule,) = load_rules(released / "rules.toml")
        rules, client = [rule, replace(rule, name="events", on="enqueued")], InProcessClient(wake_harness)
        bridge = Bridge(store, "store", client, rules, released / "state", wake_harness.world.runtime())
        while bridge.step():
            pass
    later = wake_harness.call("history", after=before, include_body=True)["messages"]
    ready, event = (message["body"] for message in later)
    assert ready.endswith(" on queue builds: ready.")
    assert event == "Task meanwhile on queue builds: enqueued."
