"""Keep the check's latest results in the state directory, so that the same files are not checked again."""

from __future__ import annotations

import hashlib
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from tessera.core.documents import lenient
from tessera.core.system.atomic_write import write_atomically
from tessera.repository.checks.results import CheckResult
from tessera.repository.sandbox import allowed_hosts
from tessera.repository.workspace.workspaces import Workspaces

RESULTS_KEPT_MAX: Final = 100


def _read_result(workspaces: Workspaces, commit: str) -> CheckResult | None:
    """Return the last result for the files of `commit` with the current settings, if there is one."""
    return lenient.read(_result_path(workspaces, commit), CheckResult)


def _save_result(workspaces: Workspaces, commit: str, result: CheckResult) -> None:
    """Save a result, and delete the oldest ones."""
    path = _result_path(workspaces, commit)
    with suppress(OSError):  # the check then only runs again
        path.parent.mkdir(exist_ok=True)
        write_atomically(path, msgspec.json.encode(result), sync=False)
        for old in sorted(path.parent.iterdir(), key=lambda each: each.stat().st_mtime_ns)[
            :-RESULTS_KEPT_MAX
        ]:
            old.unlink()


def _result_path(workspaces: Workspaces, commit: str) -> Path:
    landing = workspaces.repository.landing
    clone = workspaces.repository.clone
    sandbox = workspaces.sandbox_settings
    hosts = allowed_hosts.read(clone.state) if sandbox else None
    # A default time limit is an integer, but reaches a worker's process as a float.
    workspace = replace(workspaces.settings, timeout_seconds=float(workspaces.settings.timeout_seconds))
    settings = (workspace, sandbox, hosts, landing.check, landing.junit, float(landing.timeout_seconds))
    digest = hashlib.sha256(msgspec.json.encode((clone.git.tree(commit), settings))).hexdigest()
    return clone.state / "checks" / f"{digest}.json"
