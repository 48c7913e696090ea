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
from tessera.core.clock_and_chance import real_runtime
from tessera.core.errors import InvalidState, StaleLease, TesseraError, VersionConflict
from tessera.core.limits import SECOND_US
from tessera.testing import open_on_loop

BEGIN_US = 1_800_000_000_000_000
PASSED = "passed"


class Script:
    """A store, a manually advanced clock, and the responses recorded so far."""

    def __init__(
        self,
        store: str,
        answers: str,
        engine: str = "direct",
        *,
        later_us: int = 0,
        reach: Callable[[str], None] | None = None,
    ) -> None:
        self.path = store
        self._answers = Path(answers)
        self.answers: dict[str, Any] = {}
        self.log: list[dict[str, Any]] = []  # the events read so far
        self.now_us = BEGIN_US + later_us
        self._read_back()
        self._began_with = len(self.answers)
        self.times: Counter[str] = Counter()
        runtime = real_runtime()
        self.store = (open_on_loop if engine == "loop" else tessera.open)(
            store,
            runtime=replace(
                runtime,
                now_us=lambda: self.now_us,
                elapsed_us=lambda: self.now_us,
                uniform=lambda low, high: high,
                reach=reach or runtime.reach,
                scripted=True,
            ),
        )

    def step(self, name: str, act: Callable[[], Any], happened: Callable[[], bool] = lambda: False) -> Any:
        """Run a step and record its response, or return the response that was already recorded.

        If the retry of an interrupted step is rejected, `was_applied` must confirm that the first attempt
        took effect and only its response was lost.
        """
        if name in self.answers:
            return self.answers[name]
        in_flight = 0 < len(self.answers) == self._began_with
        try:
            answer = msgspec.to_builtins(act())
        except (StaleLease, InvalidState, VersionConflict):
            if not (in_flight and happened()):
                raise
            answer = None
        self._write_down(name, answer)
        return answer

    def refused(self, name: str, code: str, act: Callable[[], Any]) -> None:
        """Run a step that must fail with `code`, and record the code as its response."""
        if name in self.answers:
            return
        try:
            act()
        except TesseraError as refusal:
            answer = refusal.code
        else:
            answer = "no error"
        assert answer == code
        self._write_down(name, answer)

    def seconds_pass(self, name: str, seconds: int) -> None:
        """Advance the clock, unless this step was already recorded."""
        if name not in self.answers:
            self.now_us += seconds * SECOND_US
            self._write_down(name, {PASSED: seconds * SECOND_US})

    def _write_down(self, name: str, answer: Any) -> None:
        lines = msgspec.to_builtins(self.store.events(after=len(self.log), limit=10_000))
        self.answers[name] = answer
        self.log += lines
        with self._answers.open("a", encoding="utf-8") as file:
            file.write(json.dumps([name, answer, lines]) + "\n")
            file.flush()
            os.fsync(file.fileno())

    def _read_back(self) -> None:
        if not self._answers.exists():
            return
        for line in self._answers.read_text(encoding="utf-8").splitlines():
            name, answer, lines = json.loads(line)
            self.answers[name] = answer
            self.log += lines
            if isinstance(answer, dict):
                self.now_us += answer.get(PASSED, 0)
