"""The program that a lead runs to start agents. It responds to a `Start`, and continues as the supervisor."""

from __future__ import annotations

import os
import sys
import traceback
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import msgspec

import tessera
from tessera.core.credentials import key_files, redaction
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.locations import repository_store, store_urls, worktree_owner
from tessera.core.runtime import Runtime, real_runtime
from tessera.core.times.timestamps import rfc3339
from tessera.swarm.git.checkout import CONTROL_DIRECTORY
from tessera.swarm.git.command import GitError
from tessera.swarm.git.repository import Repository
from tessera.swarm.on_demand import changes, snapshots
from tessera.swarm.processes import known_secrets
from tessera.swarm.supervisor import consent as consents
from tessera.swarm.supervisor import parts, processes, progress
from tessera.team.started.records import Records, Start, Started, Supervisor
from tessera.wake.reporting.presence import this_process

LOG_BYTES_MAX: Final = 2_000_000  # a longer log is emptied at the next start
_STOPPED: Final = (
    "the user has stopped the agents with `tessera down`. They can allow them with `tessera team`"
)
_OTHER_SWARM: Final = (
    "`tessera up` is running, and was started before `tessera team` or with another store. The user must"
    " restart it or stop it"
)


def main() -> None:
    """Respond to the request on stdin. Unless a supervisor runs, fork, and become one in the background."""
    request = msgspec.json.decode(sys.stdin.buffer.read(), type=Start)
    runtime = real_runtime()
    repository = repository_store.repository_of(Path.cwd())
    if repository is None or worktree_owner.is_agents_process():
        sys.exit("only a lead in a git repository can start agents")
    records = Records(repository)
    try:
        response = _prepare(request, records, runtime)
    except (TesseraError, GitError, OSError) as error:
        response = Started(_described(error))
    sys.stdout.buffer.write(msgspec.json.encode(response))
    sys.stdout.flush()
    if response.problem or records.running():
        return
    records.forget_supervisor()
    _leave_lead(records.log)
    with processes.Signals() as signals:
        while _supervise(records, signals, runtime):
            pass


def _prepare(request: Start, records: Records, runtime: Runtime) -> Started:
    consent, swarm = consents.approved(records)
    root = Path(consent.root)
    if not records.running():
        _require_permission(records, root)
    if request.worktree is None:
        return Started()
    if request.worktree == "change":
        return Started(call=changes.describe(Path.cwd(), swarm.landing, consent.created))
    repository = Repository(root, runtime, swarm.landing, forge=swarm.forge, prunes=True)
    secrets = known_secrets.of_worker(parts.lander_spec(swarm, records.repository.root), runtime)
    return Started(call=snapshots.take(repository, Path.cwd(), secrets, consent.created))


def _require_permission(records: Records, root: Path) -> None:
    if records.stopped.exists():
        raise InvalidRequest(_STOPPED)
    if processes.is_held(root / CONTROL_DIRECTORY / processes.LOCK):
        raise InvalidRequest(_OTHER_SWARM)


def _leave_lead(log: Path) -> None:
    """Continue in a process that does not descend from the lead, which trusts its descendants' messages."""
    is_long = log.exists() and log.stat().st_size > LOG_BYTES_MAX
    descriptor = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND | (os.O_TRUNC * is_long), 0o600)
    if os.fork():
        os._exit(0)
    os.dup2(descriptor, sys.stdout.fileno())
    os.dup2(descriptor, sys.stderr.fileno())
    os.close(descriptor)
    os.chdir(log.parent)  # the lead's directory may be deleted


def _supervise(records: Records, signals: processes.Signals, runtime: Runtime) -> bool:
    """Run the agents until they are idle, or the settings change. Return True if another run is needed."""

    def say(text: str) -> None:
        progress.say(f"{rfc3339(runtime.now_us())[:19]}Z {redaction.redact(text)}")

    with ExitStack() as stack:
        try:
            stack.enter_context(processes.only_one(records.lock))
        except InvalidRequest:  # another supervisor was faster
            return False
        records.save(Supervisor(this_process(), is_on_demand=True))
        try:
            return _run(records, signals, say, runtime)
        except Exception as error:
            records.save(Supervisor(this_process(), is_on_demand=True, problem=_described(error)))
            say(_described(error) if isinstance(error, TesseraError) else traceback.format_exc())
            return False


def _run(
    records: Records, signals: processes.Signals, say: Callable[[str], object], runtime: Runtime
) -> bool:
    from tessera.swarm.on_demand.supervisor import POLL_SECONDS, OnDemand
    from tessera.worker.command_handler import store_environment

    consent, _ = consents.approved(records)
    root = Path(consent.root)
    _require_permission(records, root)
    url = repository_store.default_location(records.repository)
    key = key_files.read(consent.key_file) if consent.key_file and store_urls.is_service(url) else None
    env = {**os.environ, **store_environment(url, consent.key_file)}
    with tessera.open(url, key=key, runtime=runtime) as store:
        run = OnDemand(records, store, env, say, runtime)
        try:
            while not (run.is_idle or signals.stop.is_set()):
                is_replaced = processes.is_held(root / CONTROL_DIRECTORY / processes.LOCK)
                if is_replaced or (signals.finish and run.has_finished):
                    return False
                if consents.approved(records)[1] != run.settings:
                    return not signals.finish
                if signals.finish:
                    run.finish()
                run.step()
                signals.stop.wait(POLL_SECONDS)
        finally:
            run.close()
        run.look()  # a lead that has just added a task saw this process running, and may not look again
        return not (signals.any_arrived() or run.is_idle)


def _described(error: Exception) -> str:
    return redaction.redact(error.detail if isinstance(error, TesseraError) else str(error) or repr(error))


if __name__ == "__main__":
    main()
