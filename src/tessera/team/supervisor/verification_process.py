"""Verify the agreed settings, or try proposed ones, in a separate process that may outlast its caller.

A *verification* runs the setup, the hooks and the tests on the target branch. For settings that the user has
yet to accept, it is called a *trial*. A digest identifies the settings.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.locations.repository_store import repository_of
from tessera.core.runtime import Runtime, real_runtime
from tessera.repository.blockers import Blocked
from tessera.repository.checks.checker import Checker
from tessera.repository.git.clone import content_of
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.processes import known_secrets
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.setup import agreed_settings, edits
from tessera.team.started.records import Records, Verification
from tessera.team.supervisor import lead_tasks, locks, processes, progress, specs
from tessera.team.verification import gate
from tessera.team.verification.baseline import digest_of
from tessera.team.verification.verifier import Verifier
from tessera.worker import Stopped

_PROGRAM: Final = (sys.executable, "-P", "-m", "tessera.team.supervisor.verification_process")


def start(records: Records, root: Path, target: str, settings: str) -> Callable[[], bool]:
    """Verify `target` with the settings of this digest. Return a function that is true while that runs.

    If the same verification is running already, it continues. Any other is stopped.
    """
    job = records.verifier.with_suffix(".job")
    wanted = os.fsencode(f"{target} {settings}")
    if locks.is_held(records.verifier) and content_of(job) == wanted:
        return lambda: locks.is_held(records.verifier)
    locks.end(records.verifier, signal.SIGTERM)
    job.write_bytes(wanted)
    with open(records.verification_log, "wb", opener=lambda path, flags: os.open(path, flags, 0o600)) as log:
        process = subprocess.Popen(  # noqa: S603 - Tessera's own module
            [*_PROGRAM, target, settings],
            cwd=root,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    waiter = threading.Thread(target=process.wait, daemon=True)
    waiter.start()
    return waiter.is_alive


def main() -> None:
    """Verify a branch with the settings of a digest, print the progress, and store the outcome."""
    repository = repository_of(Path.cwd())
    assert repository is not None
    records = Records(repository)
    try:
        with suppress(Stopped), processes.Signals() as signals, locks.only_one(records.verifier):
            _verify(records, sys.argv[1], sys.argv[2], signals, real_runtime())
    except (TesseraError, Blocked, GitError, OSError) as error:
        sys.exit(f"warning: nothing was verified: {error}")


def _verify(records: Records, target: str, digest: str, signals: processes.Signals, runtime: Runtime) -> None:
    consent, settings, _ = agreed_settings.approved(records)
    root = Path(consent.root)
    proposal = records.proposal()
    is_trial = digest != digest_of(settings)
    if is_trial and proposal:
        settings = edits.for_trial(settings, proposal)
    if digest != digest_of(settings):
        raise InvalidRequest("the settings have changed meanwhile")
    landing = replace(lead_tasks.only_for_lead_tasks(settings).landing, into=target)
    repository = Repository(root, runtime, landing, progress.say, settings.forge)
    workspaces = Workspaces.open(repository, settings.workspace, settings.sandbox, lambda _: None)
    secrets = known_secrets.of_worker(specs.lander_spec(settings, root), runtime)
    verifier = Verifier(workspaces, digest, secrets, progress.say, signals.any_arrived, is_trial=is_trial)
    earlier = records.verification()
    with gate.turn(records, runtime, signals.any_arrived):
        commit = repository.local_target()
        current = records.verification()
        if is_trial:
            records.save_trial(verifier.run(commit, reuses=lambda _: False))
        elif not current or current.settings != digest:
            records.save(
                _from_trial(records, verifier, commit) or verifier.run(commit, reuses=lambda _: False)
            )
        elif current == earlier:  # otherwise a worker was first
            records.save(verifier.run(commit, reuses=lambda _: False))


def _from_trial(records: Records, verifier: Verifier, commit: str) -> Verification | None:
    """Return the successful trial of settings that the user has since accepted, and make it the baseline."""
    trial = records.trial()
    checker = Checker(verifier.workspaces.repository, verifier.workspaces)
    stored = checker.stored(commit)
    is_same = trial and (trial.settings, trial.commit) == (verifier.settings, commit)
    if not (trial and stored and is_same) or trial.obstacle:
        return None
    checker.note_target(stored)
    return trial


if __name__ == "__main__":
    main()
