"""Look up the last verification of a team's settings, and describe it to a lead.

A *verification* is a run of the setup, the hooks and the tests on the target branch, before any agent starts.
The *lead* is the agent that delegates changes.
"""

from __future__ import annotations

import hashlib

import msgspec
from msgspec.structs import replace

from tessera.api.untrusted import quote
from tessera.core.redaction import redact
from tessera.repository.checks import results
from tessera.repository.checks.results import listed
from tessera.repository.config import TeamConfig
from tessera.repository.git import state_directory
from tessera.repository.git.checkout import Checkout
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.started.records import REPAIR, Records, Verification


def digest_of(settings: TeamConfig | WorkerSpec) -> str:
    """Return a digest that is the same for a team and its workers."""
    landing = settings.landing
    workspace = replace(settings.workspace, timeout_seconds=float(settings.workspace.timeout_seconds))
    relevant = (landing.check, landing.junit, float(landing.timeout_seconds), landing.hooks)
    sandbox = msgspec.to_builtins(settings.sandbox)
    del sandbox["mcp_servers"]  # only agents get them
    skips = landing.preflight == "skip"
    return hashlib.sha256(msgspec.json.encode((workspace, sandbox, relevant, skips))).hexdigest()


def current_verification(records: Records, team_config: TeamConfig) -> Verification | None:
    """Return the last verification, unless it is of other settings."""
    last = records.verification()
    return last if last and last.settings == digest_of(team_config) else None


def describe_baseline(records: Records, checkout: Checkout, settings: TeamConfig, target: str) -> str:
    """Return the obstacle or the tests that already fail, with the likely causes, or ""."""
    last = current_verification(records, settings)
    state = state_directory.find(checkout)
    if last is None or state is None:
        return ""
    if last.holds_changes:
        return f"It may wait, as the last verification failed:\n{_quoted(last.describe())}\n{REPAIR}"
    lines = []
    failing = results.known_failing_tests(state, target)  # landings keep this more recent than `last`
    if failing:
        is_agreed = results.read_known_failures(state).agreed.issuperset(failing)
        outlook = "has agreed to do without them" if is_agreed else "is asked before a change lands"
        lines += [f"Tests already failed when {target} was last checked. The user {outlook}. Tell them:"]
        lines += [_quoted(listed(failing))]
    if last.causes and (failing or last.skipped):
        skipped = [f"Skipped, {listed(last.skipped)}"] if last.skipped else []
        details = "\n".join([*skipped, *last.comparison, *last.causes])
        lines += [f"A worktree differs from the user's checkout:\n{_quoted(details)}", REPAIR]
    return "\n".join(lines)


def _quoted(text: str) -> str:
    return quote(redact(text))
