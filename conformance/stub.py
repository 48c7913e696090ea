"""Check that every test fails on a backend that does nothing: `python -m conformance.stub`.

A test that passes on the empty backend proves nothing. The exit code is 0 only if each test fails in its own
body, with no passes, skips, or collection and setup errors.
"""

from __future__ import annotations

import io
import os
import sys
from collections import Counter
from contextlib import redirect_stdout
from dataclasses import dataclass, field
from pathlib import Path

import pytest


@dataclass(eq=False)  # pytest looks plugins up by identity
class Tally:
    """A pytest plugin that records each test's outcome."""

    collected: list[str] = field(default_factory=list)
    broken: list[str] = field(default_factory=list)
    outcomes: dict[str, str] = field(default_factory=dict)

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self.collected = [item.nodeid for item in session.items]

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if not report.passed:
            self.broken.append(report.nodeid)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "call":
            self.outcomes[report.nodeid] = report.outcome
        elif not report.passed:
            self.broken.append(report.nodeid)

    def unproven(self) -> list[str]:
        """Return one line for each test that did not fail in its body."""
        lines = [f"broken before or after its body: {nodeid}" for nodeid in self.broken]
        for nodeid in self.collected:
            outcome = self.outcomes.get(nodeid, "not run")
            if outcome != "failed":
                lines.append(f"{outcome} on a backend that does nothing: {nodeid}")
        return lines


def main() -> int:
    """Run the suite on the empty backend. Return 0 if every test fails, or list the others and return 1."""
    os.environ["BACKEND"] = "empty"
    tally = Tally()
    suite = str(Path(__file__).resolve().parent)
    output = io.StringIO()
    with redirect_stdout(output):
        code = pytest.main([suite, "-p", "no:cacheprovider", "--tb=no"], plugins=[tally])
    if not tally.outcomes:
        sys.stdout.write(output.getvalue())
    unproven = tally.unproven()
    counted = Counter(tally.outcomes.values())
    sys.stdout.write("".join(f"{line}\n" for line in unproven))
    sys.stdout.write(
        f"{counted['failed']} of {len(tally.collected)} tests fail on a backend that does nothing.\n"
    )
    proven = code == pytest.ExitCode.TESTS_FAILED and bool(tally.collected) and not unproven
    sys.stdout.write(
        "OK: every test failed as expected.\n" if proven else "FAILED: every test must fail in its body.\n"
    )
    return 0 if proven else 1


if __name__ == "__main__":
    raise SystemExit(main())
