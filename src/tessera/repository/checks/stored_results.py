"""Keep the latest results of the check in the state directory, by the files and settings of their runs.

A result also depends on things that have no key, such as services and package registries. So whoever decides
with a stored result also tests when its run started.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from tessera.core.documents import lenient
from tessera.core.names import VERSION
from tessera.core.system.disk_writes import write_atomically
from tessera.repository.checks.results import CheckResult
from tessera.repository.sandbox import allowed_hosts
from tessera.repository.workspace import included_files
from tessera.repository.workspace.workspaces import Workspaces

RESULTS_KEPT_MAX: Final = 100


class Inputs(NamedTuple):
    """What a run of the check is given."""

    tree: str
    conditions: str  # a digest of the settings, and of the files that are copied from the checkout

    @classmethod
    def of(cls, workspaces: Workspaces, commit: str) -> Inputs:
        """Return the inputs that a run on `commit` would have now."""
        return cls(workspaces.repository.clone.git.tree(commit), _conditions(workspaces))

    @property
    def key(self) -> str:
        """A name for these inputs."""
        return f"{self.tree}.{self.conditions}"


def read(state: Path, inputs: Inputs) -> CheckResult | None:
    """Return the last result for `inputs` in the state directory `state`, or None."""
    return lenient.read(_path(state, inputs), CheckResult)


def save(state: Path, inputs: Inputs, result: CheckResult) -> None:
    """Save a result, and delete the oldest ones."""
    path = _path(state, inputs)
    with suppress(OSError):  # the check then only runs again
        path.parent.mkdir(exist_ok=True)
        write_atomically(path, msgspec.json.encode(result), sync=False)
        by_age = sorted(path.parent.iterdir(), key=lambda each: each.stat().st_mtime_ns)
        for old in by_age[:-RESULTS_KEPT_MAX]:
            old.unlink()


def _path(state: Path, inputs: Inputs) -> Path:
    return state / "checks" / f"{inputs.key}.json"


def _conditions(workspaces: Workspaces) -> str:
    repository = workspaces.repository
    landing = repository.landing
    sandbox = workspaces.sandbox_settings
    hosts = allowed_hosts.read(repository.clone.state) if sandbox else None
    # A default time limit is an integer, but reaches a worker's process as a float.
    workspace = replace(workspaces.settings, timeout_seconds=float(workspaces.settings.timeout_seconds))
    check = (landing.check, landing.junit, float(landing.timeout_seconds))
    copied = included_files.digest(repository.checkout, workspace)
    # Another release may read more of the results, or turn more caches off.
    conditions = (workspace, sandbox, hosts, check, copied, VERSION)
    return hashlib.sha256(msgspec.json.encode(conditions)).hexdigest()[:32]
