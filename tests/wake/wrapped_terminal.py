"""An in-memory terminal of `wake run`."""

from __future__ import annotations

from typing import Any

from tessera.wake.endpoints import WrapperConnection
from tests.wake.conftest import Agent, WakeHarness


class WrappedTerminal(Agent):
    """An in-memory `wake run` terminal that is connected directly to the service and shares its clock."""

    def __init__(self, wake_harness: WakeHarness) -> None:
        super().__init__()
        self.wake_harness = wake_harness
        endpoint = wake_harness.call(
            "register", name="p", repos=["api"], kind="pty", target={}, delivery_ack_mode="injected"
        )
        self.line = WrapperConnection(self.handle)
        wake_harness.service.dispatcher.wrappers[endpoint["endpoint_id"]] = self.line
        wake_harness.service.dispatcher.forget(endpoint["endpoint_id"])
        wake_harness.step()

    def press(self, keys: bytes) -> None:
        """Simulate the user pressing keys at the current scripted time."""
        self.type(keys, self.wake_harness.world.elapsed_us)

    async def handle(self, request: dict[str, Any]) -> None:
        """Handle a request from the service as the wrapper process would."""
        now = self.wake_harness.world.elapsed_us
        if request["event"] == "look":
            reason = self.keyboard.why_not(request["message_id"], now)
            self.line.resolve(request["message_id"], {"reason": reason})
            return
        ended = self.deliver(request["message_id"], request["text"], now, request["lease_id"])
        self.line.resolve(request["lease_id"], {"outcome": ended.outcome, "reason": ended.reason})
