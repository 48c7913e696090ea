"""A crash at any point of a lite claim loses no acknowledged response and creates no second winner."""

from __future__ import annotations

import json
import os
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

import msgspec
import pytest

import tessera
from tessera.api.results import with_values
from tessera.core.runtime import real_runtime
from tessera.testing import World, die_at
from tests.claims.crash_scenario import run_scenario
from tests.claims.workspace_helpers import assert_sound, claims
from tests.system.crash.points import SOURCE, named_in

pytestmark = pytest.mark.slow

LONG = os.environ.get("TESSERA_LONG") == "1"
SCRIPT = str(Path(__file__).parent / "crash_scenario.py")
ENV = os.pathsep.join([str(Path(__file__).parents[2]), os.environ.get("PYTHONPATH", "")])
AROUND = ("commit.before", "commit.written", "commit.synced")


@cache
def reached_points() -> Counter[str]:
    """Count how often the scenario reaches each crash point when it does not crash."""
    world = World()
    with tempfile.TemporaryDirectory() as directory:
        runtime = replace(world.runtime(), new_id=real_runtime().new_id)
        with tessera.open(f"{directory}/s.db", runtime=runtime) as store:
            run_scenario(store, world, lambda _name, _answer: None)
            reached = Counter(world.reached)
            assert_sound(store)
    return reached


def crash_points() -> Iterator[str]:
    """Choose the crashes to test: each point's last occurrence and two commits, or more in the long run."""
    for point in sorted(named_in(SOURCE / "claims")):
        times = reached_points()[point]
        yield from (f"{point}:{nth}" for nth in (range(1, times + 1) if LONG else [times]))
    for point in AROUND if LONG else AROUND[1:2]:
        times = reached_points()[point]
        yield from (f"{point}:{nth}" for nth in range(times - 9, times + 1, 1 if LONG else 6))


def test_scenario_reaches_every_crash_point() -> None:
    """The scenario reaches every lite crash point."""
    assert {point for point in named_in(SOURCE / "claims") if not reached_points()[point]} == set()


@pytest.mark.parametrize("stop", list(crash_points()))
def test_crash(tmp_path: Path, stop: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """After a crash and recovery, earlier responses still hold and the log, claims and leases agree."""
    monkeypatch.setenv("PYTHONPATH", ENV)
    path = str(tmp_path / "s.db")
    responses_path = tmp_path / "answers"
    die_at(stop, [sys.executable, SCRIPT, path, str(responses_path)])
    given = (
        [json.loads(line) for line in responses_path.read_text().splitlines()]
        if responses_path.exists()
        else []
    )
    world = World()
    world.pass_seconds(200)
    runtime = replace(world.runtime(), new_id=real_runtime().new_id)
    with tessera.open(path, runtime=runtime) as store:
        store.recover_claims()
        responses: dict[str, Any] = {}
        run_scenario(
            store,
            world,
            lambda name, response: responses.update({name: msgspec.to_builtins(with_values(response))}),
        )
        for name, response in given:
            if response["status"] == "claimed":
                assert responses[name]["claim_id"] == response["claim_id"], name
        assert not [claim for claim in claims(store) if claim.state == "reserved"]
        assert_sound(store)
