"""Run the check in the user's own checkout, at their request, and compare its tests with a worktree's."""

from __future__ import annotations

import os
import re
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from tessera.core.failures.causes import error_summary
from tessera.core.system.child_process import ChildProcess
from tessera.repository.checks.observation import Observation
from tessera.repository.checks.results import CheckResult, PartResult, Status, listed
from tessera.repository.config import Part, TeamConfig
from tessera.repository.processes import environment, strays
from tessera.team.started.records import Verification

OUTPUT_BYTES_MAX: Final = 4_000
# These would make tools create environments and caches in the checkout, instead of using the user's.
_FOR_WORKTREES: Final = re.compile(
    r"^(VIRTUAL_ENV|POETRY_VIRTUALENVS_|UV_PROJECT_ENVIRONMENT)|TESSERA_CACHE_"
)


def can_run_in_checkout(team_config: TeamConfig) -> bool:
    """Return True unless the check needs what Tessera gives a worktree, such as the port of its database."""
    needs_port = any("TESSERA_PORT" in value for value in team_config.workspace.env.values())
    return (
        bool(team_config.landing.parts)
        and not needs_port
        and "TESSERA_" not in (team_config.landing.tests or "")
    )


def run_in_checkout(root: Path, team_config: TeamConfig, say: Callable[[str], object]) -> CheckResult:
    """Run the check as the user would: without a sandbox, and without the setup command."""
    results = []
    for part in team_config.landing.parts:
        own = _with_users_python(root, part)
        say(f"your checkout: running the check `{own.text}`")
        results.append(_run_part(root, own, team_config))
    return CheckResult(tuple(results))


def with_comparison(verification: Verification, own: CheckResult) -> Verification:
    """Add the difference from the checkout's result. Where there is none, drop the likely causes."""
    if own.failure and not own.named(Status.PASSED):
        cause = error_summary(own.failure.output) or own.failure.headline
        line = f"The check does not pass in your checkout, so nothing was compared: {cause}"
        return replace(verification, comparison=(line,))
    differences = list(_differences(verification, own))
    lines = [f"The check in your checkout: {own.summary if own.tests else 'it passes'}.", *differences]
    is_same = own.tests and not (differences or verification.obstacle)
    if is_same:
        lines.append("No test does better there, so the worktree is not the cause.")
    elif verification.failing and {*verification.failing} <= {*own.named(Status.FAILED)}:
        lines.append("The tests that fail in a worktree fail there too, so the worktree is not their cause.")
    passed = set(own.named(Status.PASSED))
    return replace(
        verification,
        comparison=tuple(lines),
        causes=() if is_same else verification.causes,
        only_in_worktree=tuple(name for name in verification.failing if name in passed or not own.tests),
    )


def _differences(verification: Verification, own: CheckResult) -> Iterator[str]:
    passed = set(own.named(Status.PASSED))
    for what, names in (("failing", verification.failing), ("skipped", verification.skipped)):
        if different := [name for name in names if name in passed]:
            yield f"Passing in your checkout, but {what} in a worktree, {listed(different)}"
    if verification.test_count and len(own.tests) > verification.test_count:
        yield f"Your checkout runs {len(own.tests):,} tests, and a worktree {verification.test_count:,}."


def _with_users_python(root: Path, part: Part) -> Part:
    """Adapt a command to a checkout whose environment is not the `.venv` that `setup` creates."""
    directory = root / part.directory
    if any((each / ".venv").exists() for each in (root, directory)):
        return part
    prefixes = {"venv": "venv/bin/", "poetry.lock": '"$(poetry env info --path)"/bin/'}
    prefix = next((text for name, text in prefixes.items() if (directory / name).exists()), "")
    return Part(part.directory, re.sub(r"(?<!\S)\.venv/bin/", prefix, part.command))


def _run_part(root: Path, part: Part, team_config: TeamConfig) -> PartResult:
    settings = team_config.workspace.env.items()
    variables = {name: value for name, value in settings if not _FOR_WORKTREES.search(f"{name}={value}")}
    env = environment.extended({**os.environ, "TESSERA_WORKTREE": str(root)}, variables)
    seconds = team_config.landing.timeout_seconds
    with tempfile.TemporaryDirectory() as scratch, tempfile.TemporaryFile() as output:
        observation = Observation(root, part, Path(scratch).resolve(), team_config.landing.junit)
        env |= observation.start(env)
        process = ChildProcess(["/bin/sh", "-c", part.text], env=env, cwd=root, stdout=output, stderr=output)
        try:
            has_exited = process.wait(seconds)
        finally:
            code = process.stop(strays.GRACE_SECONDS)
        output.seek(max(0, output.tell() - OUTPUT_BYTES_MAX))
        text = output.read().decode(errors="replace")
        return PartResult(part, code if has_exited else None, text, observation.tests(), seconds)
