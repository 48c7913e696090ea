"""Kill the wake service at each crash point and check its recovery.

No admitted wake is lost, no attempt number is reused, and no unwritten wake counts as delivered.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

import tessera
from tessera.testing import DEATH, World
from tessera.wake.terminals.tmux import target_of
from tests.system.crash.points import named_in
from tests.wake.conftest import Tmux, WakeHarness, until

pytestmark = pytest.mark.slow

WAKE = Path(tessera.__file__).parent / "wake"
STEPS = {
    "deliver": [
        "wake.register.read",
        "wake.register.written",
        "wake.send.read",
        "wake.send.written",
        "wake.capture",
        "wake.claim.read",
        "wake.claim.written",
        "wake.typing",
        "wake.typed",
        "wake.report.read",
        "wake.report.written",
        "wake.sweep.read",
        "wake.sweep.written",
        "wake.ack.read",
        "wake.ack.written",
        "wake.commit.before:3",
        "wake.commit.before:9",
        "wake.commit.synced:3",
        "wake.commit.synced:9",
    ],
    "retry": ["wake.retry.read", "wake.retry.written"],
    "rebind": ["wake.rebind.read", "wake.rebind.written"],
    "defer": ["wake.defer.read", "wake.defer.written"],
}
TMUX_POINTS = ["wake.tmux.pasted", "wake.tmux.entered"]


def test_every_crash_point_is_covered() -> None:
    """Every crash point in the wake package has a test."""
    covered = {point.split(":")[0] for points in STEPS.values() for point in points}
    assert named_in(WAKE) == {*covered, *TMUX_POINTS}


@pytest.mark.parametrize(
    ("scenario", "point"), [(scenario, point) for scenario, points in STEPS.items() for point in points]
)
def test_wake_survives_a_crash(directory: Path, world: World, scenario: str, point: str) -> None:
    """An admitted wake keeps its id and consecutive attempt numbers, and is later acknowledged once."""
    died = subprocess.run(
        [sys.executable, str(Path(__file__).with_name("crash_scenarios.py")), str(directory), scenario],
        env=os.environ | {"TESSERA_CRASH_AT": point},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert died.returncode == DEATH, died.stderr
    world.pass_seconds(7_200)
    wake_harness = WakeHarness(directory, world)
    try:
        assert_consistent(wake_harness, died.stdout.split())
        if not wake_harness.call("endpoints", live=True)["endpoints"]:
            wake_harness.file_endpoint("later", delivery_max_attempts=9)
        (live, *_) = wake_harness.call("endpoints", live=True)["endpoints"]
        again = wake_harness.send(body="the text", endpoint_id=live["endpoint_id"])
        if again["state"] == "failed":
            wake_harness.call("retry", message_id=again["message_id"])
        for _ in range(3):
            wake_harness.pass_seconds(25)
        written = "".join(path.read_text() for path in wake_harness.directory.rglob("*.txt"))
        assert again["message_id"] in written
        wake_harness.call("ack", message_id=again["message_id"])
        assert wake_harness.call("stats")["by_state"] == {"acknowledged": 1}
        assert_consistent(wake_harness, died.stdout.split())
        assert (directory / "state" / "capture.jsonl").read_text().count(again["message_id"]) == 1
    finally:
        wake_harness.close()


@pytest.mark.parametrize("point", TMUX_POINTS)
def test_crash_after_paste_does_not_retype(directory: Path, world: World, tmux: Tmux, point: str) -> None:
    """The body is not typed twice after a crash between pasting and recording the outcome.

    Text left in the input box is submitted. A wake that was already submitted is repeated by id only.
    """
    pane, log = tmux.composer()
    target = json.dumps(msgspec.to_builtins(target_of(tmux.socket, pane, bracketed=True)))
    died = subprocess.run(
        [sys.executable, str(Path(__file__).with_name("crash_scenarios.py")), str(directory), "tmux", target],
        env=os.environ | {"TESSERA_CRASH_AT": point},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert died.returncode == DEATH, died.stderr
    wake_harness = WakeHarness(directory, world)
    try:
        for _ in range(3):
            wake_harness.pass_seconds(25)
        submitted = until(log.submitted, "the wake")
        assert ["the text" in text for text in submitted] == [True, False][: len(submitted)]
        assert len(submitted) == (2 if point == "wake.tmux.entered" else 1)
        assert wake_harness.call("stats")["by_state"] == {"awaiting_ack": 1}
    finally:
        wake_harness.close()


def assert_consistent(wake_harness: WakeHarness, admitted: list[str]) -> None:
    """Assert the invariants that every wake must satisfy after a crash."""
    kept = [
        wake_harness.message(message["message_id"]) for message in wake_harness.call("history")["messages"]
    ]
    assert set(admitted) <= {message["message_id"] for message in kept}
    for message in kept:
        assert [attempt["n"] for attempt in message["attempts"]] == [
            n + 1 for n in range(message["total_attempts"])
        ]
        assert message["attempt_count"] <= message["max_attempts"]
        open_attempts = [attempt for attempt in message["attempts"] if attempt["ended_at"] is None]
        assert len(open_attempts) == (message["lease_expires_at"] is not None)
        if message["state"] in ("injected", "awaiting_ack"):
            assert any(attempt["phase"] == "typed" for attempt in message["attempts"])
