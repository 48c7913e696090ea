"""`tessera logs`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

import tessera
from tessera.changes.events import SentBack
from tessera.cli.tasks import timeline
from tessera.library import Tessera
from tessera.testing import World
from tests.cli.conftest import Cli
from tests.support.team_store import SampleTeam


def types(cli: Cli, *words: str) -> list[str]:
    return [entry["type"] for entry in cli.json("logs", *words)["entries"]]


@pytest.fixture
def dead(store: Tessera, enqueue) -> str:
    """A task that asked a question, failed and is dead."""
    store.define_queue("q", max_attempts=1, heartbeat_seconds=60)
    enqueue(task_id="build", title="Build the docs")
    store.claim("q", "ann")
    store.note("Use the cache", task_id="build")
    store.answer(store.ask("build", 1, "Which theme?").question_id, "dark", worker="eve")
    store.heartbeat("build", 1, progress="rendering", fraction=0.5)
    store.submit("build", 1, None, "first", ok=False, error="Traceback\nKeyError: '\x1b[2J'")
    return "build"


def test_logs_show_everything_in_order(any_cli: Cli, dead: str) -> None:
    """Errors are shown in full, without control characters, and the next command is suggested."""
    result = any_cli("logs", dead)

    assert [" ".join(line.split()[2:]) for line in result.stdout.splitlines()[1:8]] == [
        "enqueued as build",
        "started ann",
        "note ann: Use the cache",
        "question ann: Which theme?",
        'answer eve: "dark"',
        "progress 50% rendering",
        "failed ann: Traceback",
    ]
    assert result.stdout.startswith("Build the docs (failed, queue q)")
    assert "KeyError" in result.stdout
    assert "\x1b" not in result.stdout
    assert result.stderr == "Retry: tessera retry build\n"


def test_the_history_continues_across_requeues(cli: Cli, store: Tessera, dead: str) -> None:
    """The old and the new id show the same history."""
    successor = store.requeue(dead)
    store.submit(successor, store.claim("q", "bob").fencing_token, {"pages": 3}, "second")

    logs = cli.json("logs", dead)

    assert logs == cli.json("logs", successor)
    assert (logs["task_id"], logs["state"]) == (successor, "done")
    assert [entry["type"] for entry in logs["entries"]][-5:] == [
        "failed",
        "dead",
        "requeued",
        "started",
        "done",
    ]
    assert logs["entries"][-1]["text"] == '{"pages":3}'


def test_an_expired_lease_is_shown(cli: Cli, url: str) -> None:
    """An attempt that submitted nothing still appears, with its worker."""
    world = World()
    with tessera.open(url, runtime=world.runtime()) as store:
        store.enqueue(queue="q", kind="k", brief={}, task_id="slow")
        store.claim("q", "ann")
        world.pass_seconds(60)
        store.reap()

    assert types(cli, "slow") == ["enqueued", "started", "lease expired", "will retry"]


def test_logs_do_not_need_the_event_log(cli: Cli, store: Tessera, dead: str) -> None:
    """A key without the admin scope, and a store whose events were removed, still show errors and notes."""
    Path("key").write_text(store.issue_key(name="reader").key)
    expected = ["enqueued", "note", "question", "answer", "progress", "failed", "dead"]

    assert types(cli, dead, "--key-file", "key") == expected
    assert "admin scope" in cli("logs", dead, "--key-file", "key").stderr
    store.set_retention("events", "q", 0)
    store.define_queue("other")
    store.remove_expired()
    assert types(cli, dead) == expected


def test_the_search_for_events_is_bounded(
    cli: Cli, store: Tessera, enqueue, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Events before the task are skipped. If too many follow before its claim, the output says so."""
    monkeypatch.setattr(timeline, "EVENTS_PAGE_MAX", 10)
    store.define_queue("other")
    others = [{"queue": "other", "kind": "k", "brief": {}}] * 500
    early = enqueue()
    store.enqueue_batch(others)
    late = enqueue()
    store.enqueue_batch(others[:50])
    store.claim("q", "ann")
    store.claim("q", "bob")

    assert types(cli, late) == ["enqueued", "started"]
    assert "only 200 events were searched" in cli("logs", early).stderr


def test_follow_prints_each_entry_once_until_the_task_ends(cli: Cli, store: Tessera, enqueue) -> None:
    """With `--json`, each entry is one line."""
    task_id = enqueue()
    with cli.process("logs", task_id, "--follow", "--json") as process:
        assert json.loads(process.stdout.readline())["type"] == "enqueued"
        store.submit(task_id, store.claim("q", "ann").fencing_token, 1, "key")

        assert [json.loads(line)["type"] for line in process.stdout] == ["started", "done"]
        assert process.wait() == 0


def test_following_rounds_and_transcripts_as_json_is_opt_in(cli: Cli, store: Tessera) -> None:
    team = SampleTeam(store, "work")
    task_id = team.add("Fix it")
    team.land(team.start(task_id))

    def follow(*flags: str) -> list[dict[str, object]]:
        return list(map(json.loads, cli("logs", task_id, "--follow", "--json", *flags).stdout.splitlines()))

    own = follow()
    assert (own[0]["type"], own[-1]["type"]) == ("enqueued", "done")
    assert {tuple(entry) for entry in own} == {("at", "task_id", "type", "worker", "text")}
    assert {"output", "agent done", "landing started"} < {entry["type"] for entry in follow("--all")}


def test_follow_continues_until_the_work_has_landed(cli: Cli, store: Tessera) -> None:
    """The first landing fails and is retried, and then sends the work back."""
    team = SampleTeam(store, "work")
    task_id = team.fail(team.finish(team.start(team.add("Fix it"))), "no")
    assert cli("logs", task_id).stderr.startswith(f"Retry: tessera retry {task_id}\n")
    retry = store.requeue(task_id)
    with cli.process("logs", task_id, "--follow") as process:
        assert any("retried" in line for line in process.stdout)
        store.append_transcript(retry, team.take(retry), 1, [{"kind": "output", "text": "1%\rchecked\x9b\n"}])
        assert "    | checked\\x9b\n" in process.stdout
        team.report(retry, SentBack("It conflicts."))
        assert any("sent back" in line and "It conflicts." in line for line in process.stdout)
        team.land(team.start(retry))
        assert "landed in main" in process.stdout.read()
        assert process.wait() == 0
