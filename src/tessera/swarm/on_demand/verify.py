"""The program with which `tessera team` verifies the agreed settings. It may outlast that command."""

from __future__ import annotations

import sys
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from tessera.core.errors import TesseraError
from tessera.core.locations.repository_store import repository_of
from tessera.core.runtime import Runtime, real_runtime
from tessera.swarm.blockers import Blocked
from tessera.swarm.git.command import GitError
from tessera.swarm.git.repository import Repository
from tessera.swarm.processes import known_secrets
from tessera.swarm.supervisor import consent as consents
from tessera.swarm.supervisor import parts, processes, progress, team_service
from tessera.swarm.verification import gate
from tessera.swarm.verification.settings_digest import digest_of
from tessera.swarm.verification.verifier import Verifier
from tessera.swarm.workspace.workspaces import Workspaces
from tessera.team.started.records import Records
from tessera.worker import Stopped


def main() -> None:
    """Verify the branch that the argument names, print the progress, and store the outcome."""
    repository = repository_of(Path.cwd())
    assert repository is not None
    records = Records(repository)
    try:
        with suppress(Stopped), processes.Signals() as signals, processes.only_one(records.verifier):
            _verify(records, sys.argv[1], signals, real_runtime())
    except (TesseraError, Blocked, GitError, OSError) as error:
        sys.exit(f"warning: nothing was verified: {error}")


def _verify(records: Records, target: str, signals: processes.Signals, runtime: Runtime) -> None:
    consent, swarm, _ = consents.approved(records)
    root = Path(consent.root)
    landing = replace(team_service.only_for_team(swarm).landing, into=target)
    repository = Repository(root, runtime, landing, progress.say, swarm.forge)
    workspaces = Workspaces.open(repository, swarm.workspace, swarm.sandbox, lambda _: None)
    secrets = known_secrets.of_worker(parts.lander_spec(swarm, root), runtime)
    verifier = Verifier(workspaces, digest_of(swarm), secrets, progress.say, signals.any_arrived)
    earlier = records.verification()
    with gate.turn(records, runtime, signals.any_arrived):
        current = records.verification()
        if current == earlier or not current or current.settings != verifier.settings:  # no worker was first
            records.save(verifier.run(repository.local_target(), lambda _: False))


if __name__ == "__main__":
    main()
