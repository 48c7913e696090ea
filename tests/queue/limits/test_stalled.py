"""Health, doctor, top, the overview and alerts agree on which queues are stalled."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner

import tessera
from tessera.access.grants import OWNER
from tessera.api.operations import OPERATIONS
from tessera.cli.main import main
from tessera.cli.monitoring.dashboard import read_dashboard
from tessera.maintenance.doctor import content_advice
from tessera.monitoring.alerts.detection import DetectorState, detect
from tessera.monitoring.alerts.rules_file import Channel, Rule, Rules
from tessera.queue.limits.waiting import STALLED_SECONDS
from tessera.server.pages.monitoring.attention import AttentionCache
from tessera.testing import World
from tests.queue.limits.scene import Scene

RULES = Rules(
    "alerts.toml",
    {"desk": Channel("desk")},
    (Rule("stalled", ("*",), ("desk",), None, STALLED_SECONDS * 1_000_000, None),),
    None,
)


def on_the_overview(scene: Scene) -> list[str]:
    """Return the queues that the web UI lists as stalled."""

    async def read(_request: object, what: Any, ask: object) -> Any:
        run = OPERATIONS[what].run() if isinstance(what, str) else what
        return scene.store._transport._engine.read(run, OWNER, ask)

    actions: Any = SimpleNamespace(read=read, runtime=scene.world.runtime())
    request: Any = SimpleNamespace(caller=OWNER, version="", session=None, user_name="ann")
    return [each.queue for each in asyncio.run(AttentionCache(actions).summary(request)).stalled_queues]


def is_stalled(scene: Scene) -> bool:
    """Return True if the queue is reported as stalled. Every report must agree."""
    engine = scene.store._transport._engine
    queue = scene.queue
    alerts = engine.read(detect, RULES, DetectorState(place=0), True).changes
    reports = {
        "health": scene.store.health().queues[queue].stalled,
        "doctor": any(f"queue {queue} is stalled" in one.says for one in engine.read(content_advice)),
        "top": any(line.cells[:2] == (queue, "stalled") for line in read_dashboard(scene.store).rows),
        "overview": queue in on_the_overview(scene),
        "alerts": any(change.subject == f"stalled {queue}" for change in alerts),
    }
    assert len(set(reports.values())) == 1, reports
    return reports["health"]


@pytest.fixture
def alone(tmp_path: Path, world: World) -> Iterator[Scene]:
    """A queue in a separate SQLite store."""
    with tessera.open(str(tmp_path / "store.db"), runtime=world.runtime()) as store:
        yield Scene("sqlite", store, world, "q")


@pytest.mark.parametrize("uses", [[], ["account"]])
def test_a_queue_stalls_without_workers(alone: Scene, uses: list[str]) -> None:
    """A claim, a heartbeat and a submit each count as worker activity."""
    alone.store.define_queue("q", heartbeat_seconds=600, miss_limit=2, lease_seconds=3_600)
    alone.store.define_limit("q", at_once=3)
    for name in "ab":
        alone.put(name, uses=uses)
    alone.world.pass_seconds(STALLED_SECONDS - 1)
    assert not is_stalled(alone)
    alone.world.pass_seconds(1)
    assert is_stalled(alone)
    assert alone.store.health().queues["q"].oldest_ready_age_seconds == STALLED_SECONDS + 0.002
    assert alone.claim() == ["a"]
    assert not is_stalled(alone)
    alone.world.pass_seconds(STALLED_SECONDS)
    assert is_stalled(alone)
    alone.store.heartbeat(alone.id("a"), 1)
    assert not is_stalled(alone)
    alone.world.pass_seconds(STALLED_SECONDS)
    alone.finish("a")
    assert not is_stalled(alone)
    alone.world.pass_seconds(STALLED_SECONDS)
    assert is_stalled(alone)


def test_a_full_limit_is_not_a_stall(alone: Scene) -> None:
    """The age of the backlog is still reported."""
    alone.store.define_limit("q", at_once=1)
    for name in "ab":
        alone.put(name, uses=["account"])
    assert alone.claim_all() == ["a"]
    alone.world.pass_seconds(2 * STALLED_SECONDS)
    assert not is_stalled(alone)
    assert alone.store.health().queues["q"].oldest_ready_age_seconds == 2 * STALLED_SECONDS + 0.001


@pytest.mark.parametrize("paused", [{}, {"kind": "k"}, {"resource": "account"}], ids=str)
def test_a_pause_is_not_a_stall(alone: Scene, paused: dict[str, str]) -> None:
    """No claim has to notice the pause first, and workers have time to return after it."""
    alone.put("a", uses=["account"])
    alone.store.pause_starts("q", 600, **paused)
    alone.world.pass_seconds(599)
    assert not is_stalled(alone)
    assert any("1 held back" in one.says for one in alone.store._transport._engine.read(content_advice))
    alone.world.pass_seconds(1)
    alone.store.reap()
    assert not is_stalled(alone)
    alone.world.pass_seconds(STALLED_SECONDS)
    assert is_stalled(alone)


def test_a_pause_does_not_hide_other_tasks(scene: Scene) -> None:
    """A task of another kind could be claimed."""
    scene.put("paused")
    scene.store.pause_starts(scene.queue, 3_600, kind="k")
    scene.world.pass_seconds(STALLED_SECONDS)
    assert not scene.store.health().queues[scene.queue].stalled
    scene.put("free", kind="other")
    scene.world.pass_seconds(STALLED_SECONDS)
    assert scene.store.health().queues[scene.queue].stalled
    assert scene.claim() == ["free"]
    scene.store.release(scene.id("free"), 1)
    assert not scene.store.health().queues[scene.queue].stalled


@pytest.fixture
def run(tmp_path: Path) -> Callable[..., str]:
    """Run a command on a store with the queue `q`, and return its output."""

    def run(command: str, **env: str) -> str:
        env["TESSERA_STORE"] = str(tmp_path / "store.db")
        result = CliRunner().invoke(main, command.split(), env=env)
        assert result.exit_code == 0, result.output
        return result.output

    run("queues define q")
    return run


def test_counts_reports_only_a_queue_that_gives_nothing(run: Callable[..., str]) -> None:
    """A limit on the queue must not hide tasks that use a resource."""
    run("limits define q --at-once 3")
    run("enqueue q k {} --uses a:b")
    assert "no queued task can be claimed" not in run("counts")
    run("limits pause q 10m --resource a:b")
    assert "no queued task can be claimed" in run("counts")
    assert "1 queued task is held back" in run("claim q --worker w")


def test_claim_names_the_effect_class_that_the_key_lacks(run: Callable[..., str], tmp_path: Path) -> None:
    """Tasks of kinds that the key does not cover are not counted."""
    for kind in ("k", "other"):
        run(f"enqueue q {kind} {{}} --effect write-repo")
    with tessera.open(str(tmp_path / "store.db")) as store:
        (tmp_path / "key").write_text(store.issue_key(kinds=["k"]).key)
    printed = run("claim q --worker w", TESSERA_KEY_FILE=str(tmp_path / "key"))
    assert "q: 1 task needs write-repo, which this key does not hold" in printed
