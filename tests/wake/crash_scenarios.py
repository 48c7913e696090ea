"""Run one scenario on an in-process wake service so that it can crash at a chosen crash point."""

from __future__ import annotations

import json
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[2]))

from tessera.core.runtime import real_runtime
from tessera.testing import World
from tests.wake.conftest import WakeHarness


class CrashingWorld(World):
    """A scripted world whose crash points terminate the process."""

    def runtime(self) -> Any:
        return replace(super().runtime(), crash_point=real_runtime().crash_point)


def main(directory: str, scenario: str, pane: str = "") -> None:
    """Run the scenario and print the id of the admitted wake to stdout."""
    wake_harness = WakeHarness(Path(directory), CrashingWorld())
    if scenario == "tmux":
        wake_harness.call("register", name="t", repos=["api"], kind="tmux", target=json.loads(pane))
        wake_harness.send(body="the text")
        wake_harness.step()
        return
    removable = wake_harness.directory / "aside"
    removable.mkdir(exist_ok=True)
    target = {"path": str((removable if scenario == "defer" else wake_harness.directory) / "f.txt")}
    if scenario == "retry":
        old = wake_harness.failing_endpoint(delivery_max_attempts=1)
    else:
        old = wake_harness.file_endpoint(delivery_max_attempts=9, target=target)
    sent = wake_harness.send(body="the text")
    print(sent["message_id"], flush=True)  # noqa: T201 - read by the test
    if scenario == "defer":
        removable.rmdir()
        for _ in range(302):
            wake_harness.pass_seconds(2)
    elif scenario == "retry":
        wake_harness.step()
        wake_harness.call("detach", endpoint_id=old["endpoint_id"])
        wake_harness.call("retry", message_id=sent["message_id"])
    elif scenario == "rebind":
        wake_harness.call("detach", endpoint_id=old["endpoint_id"])
        wake_harness.send(endpoint_id=wake_harness.file_endpoint("g")["endpoint_id"], body="the text")
    else:
        wake_harness.step()
        wake_harness.pass_seconds(31)
        wake_harness.call("ack", message_id=sent["message_id"])


if __name__ == "__main__":
    main(*sys.argv[1:])
