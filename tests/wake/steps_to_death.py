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
from tests.wake.conftest import Room


class CrashingWorld(World):
    """A scripted world whose crash points terminate the process."""

    def runtime(self) -> Any:
        return replace(super().runtime(), reach=real_runtime().reach)


def main(folder: str, scenario: str, pane: str = "") -> None:
    """Run the scenario and print the id of the admitted wake to stdout."""
    room = Room(Path(folder), CrashingWorld())
    if scenario == "tmux":
        room.call("register", name="t", repos=["api"], kind="tmux", target=json.loads(pane))
        room.send(body="the text")
        room.step()
        return
    removable = room.folder / "aside"
    removable.mkdir(exist_ok=True)
    target = {"path": str((removable if scenario == "defer" else room.folder) / "f.txt")}
    if scenario == "retry":
        old = room.failing_endpoint(delivery_max_attempts=1)
    else:
        old = room.file_endpoint(delivery_max_attempts=9, target=target)
    sent = room.send(body="the text")
    print(sent["message_id"], flush=True)  # noqa: T201 - read by the test
    if scenario == "defer":
        removable.rmdir()
        for _ in range(302):
            room.pass_seconds(2)
    elif scenario == "retry":
        room.step()
        room.call("detach", endpoint_id=old["endpoint_id"])
        room.call("retry", message_id=sent["message_id"])
    elif scenario == "rebind":
        room.call("detach", endpoint_id=old["endpoint_id"])
        room.send(endpoint_id=room.file_endpoint("g")["endpoint_id"], body="the text")
    else:
        room.step()
        room.pass_seconds(31)
        room.call("ack", message_id=sent["message_id"])


if __name__ == "__main__":
    main(*sys.argv[1:])
