"""A base class for scenarios that can crash at any point and resume.

Each step's response is written to disk before the next step starts. On resume, completed steps are skipped
and the interrupted step is retried.
"""

from __future__ import annotations

import json
import os
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec

import tessera
from tessera.core.errors import InvalidState, StaleLease, TesseraError, VersionConflict
from tessera.core.limits import SECOND_US
from tessera.core.runtime import real_runtime
from tessera.testing import open_on_loop

BEGIN_US = 1_800_000_000_000_000
PASSED = "passed"


class ResumableScript:
    """A store, a manually advanced clock, and the responses recorded so far."""

    def __init__(
        self,
        store: str,
        responses: str,
        engine: str = "direct",
        *,
        later_us: int = 0,
        crash_point: Callable[[str], None] | None = None,
    ) -> None:
        self.path = store
        self._responses = Path(responses)
        self.responses: dict[str, Any] = {}
        self.log: list[dict[str, Any]] = []  # the events read so far
        self.now_us = BEGIN_US + later_us
        self._load()
        self._steps_at_start = len(self.responses)
        self.claim_counts: Counter[str] = Counter()
        runtime = real_runtime()
        self.store = (open_on_loop if engine == "loop" else tessera.open)(
            store,
            runtime=replace(
                runtime,
                now_us=lambda: self.now_us,
                elapsed_us=lambda: self.now_us,
                uniform=lambda low, high: high,
                crash_point=crash_point or runtime.crash_point,
                scripted=True,
            ),
        )

    def step(
        self, name: str, action: Callable[[], Any], was_applied: Callable[[], bool] = lambda: False
    ) -> Any:
        """Run a step and record its response, or return the response that was already recorded.

        If the retry of an interrupted step is rejected, `was_applied` must confirm that the first attempt
        took effect and only its response was lost.
        """
        if name in self.responses:
            return self.responses[name]
        in_flight = 0 < len(self.responses) == self._steps_at_start
        try:
            response = msgspec.to_builtins(action())
        except (StaleLease, InvalidState, VersionConflict):
            if not (in_flight and was_applied()):
                raise
            response = None
        self._record(name, response)
        return response

    def expect_error(self, name: str, code: str, action: Callable[[], Any]) -> None:
        """Run a step that must fail with `code`, and record the code as its response."""
        if name in self.responses:
            return
        try:
            action()
        except TesseraError as error:
            response = error.code
        else:
            response = "no error"
        assert response == code
        self._record(name, response)

    def advance_clock(self, name: str, seconds: int) -> None:
        """Advance the clock, unless this step was already recorded."""
        if name not in self.responses:
            self.now_us += seconds * SECOND_US
            self._record(name, {PASSED: seconds * SECOND_US})

    def _record(self, name: str, response: Any) -> None:
        events = msgspec.to_builtins(self.store.events(after=len(self.log), limit=10_000))
        self.responses[name] = response
        self.log += events
        with self._responses.open("a", encoding="utf-8") as file:
            file.write(json.dumps([name, response, events]) + "\n")
            file.flush()
            os.fsync(file.fileno())

    def _load(self) -> None:
        if not self._responses.exists():
            return
        for line in self._responses.read_text(encoding="utf-8").splitlines():
            name, response, events = json.loads(line)
            self.responses[name] = response
            self.log += events
            if isinstance(response, dict):
                self.now_us += response.get(PASSED, 0)
