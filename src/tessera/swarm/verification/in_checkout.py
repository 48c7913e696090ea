"""Run the check in the user's own checkout, at their request, and compare its tests with a worktree's."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from msgspec.structs import replace

from tessera.core.system.child_process import ChildProcess
from tessera.swarm.checks.observation import Observation
from tessera.swarm.checks.results import CheckResult, PartResult, Status, listed
from tessera.swarm.config import Part, Swarm
from tessera.swarm.processes import environment, strays
from tessera.team.started.verification import Verification


def run(root: Path, swarm: Swarm, say: Callable[[str], object]) -> CheckResult:
    """Run the check as the user would: without a sandbox, and without the setup command."""
    results = []
    for part in swarm.landing.parts:
        say(f"your checkout: running the check `{part.text}`")
        results.append(_run_part(root, part, swarm))
    return CheckResult(tuple(results))


def compared(verification: Verification, own: CheckResult) -> Verification:
    """Add the difference from the checkout's result. Where there is none, drop the likely causes."""
    differences = list(_differences(verification, own))
    outcome = own.summary if own.tests else "it fails too" if own.failure else "it passes"
    lines = [f"The check in your checkout: {outcome}.", *differences]
    is_same = not (
        differences or (verification.obstacle and not own.cannot_run) or verification.has_failed_setup
    )
    if is_same:
        lines.append("No test does better there, so the worktree is probably not the cause.")
    causes = () if is_same and own.tests and not own.cannot_run else verification.causes
    return replace(verification, comparison=tuple(lines), causes=causes)


def _differences(verification: Verification, own: CheckResult) -> Iterator[str]:
    passed = set(own.named(Status.PASSED))
    for what, names in (("failing", verification.failing), ("skipped", verification.skipped)):
        if different := [name for name in names if name in passed]:
            yield f"Passing in your checkout, but {what} in a worktree, {listed(different)}"
    if verification.test_count and len(own.tests) > verification.test_count:
        yield f"Your checkout runs {len(own.tests):,} tests, and a worktree {verification.test_count:,}."


def _run_part(root: Path, part: Part, swarm: Swarm) -> PartResult:
    env = environment.extended(os.environ, swarm.workspace.env)
    seconds = swarm.landing.timeout_seconds
    with tempfile.TemporaryDirectory() as scratch, tempfile.TemporaryFile() as output:
        observation = Observation(root, part, Path(scratch).resolve(), swarm.landing.junit)
        env |= observation.start(env)
        process = ChildProcess(["/bin/sh", "-c", part.text], env=env, cwd=root, stdout=output, stderr=output)
        try:
            has_exited = process.wait(seconds)
        finally:
            code = process.stop(strays.GRACE_SECONDS)
        return PartResult(part, code if has_exited else None, "", observation.tests(), seconds)
