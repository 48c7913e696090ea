"""The main program of each worker that `tessera up` starts.

The worker's configuration (`WorkerSpec`) arrives as JSON on stdin. It is not passed on the command line,
because other users could then see the secrets that `[workspace] env` may contain.
"""

from __future__ import annotations

import atexit
import gc
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from tessera import opening
from tessera.core import awake_time, key_files
from tessera.core.errors import TesseraError
from tessera.core.runtime import Runtime, real_runtime
from tessera.library import Tessera
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.supervisor.console import Console, WorkerWarnings
from tessera.team.supervisor.progress import TaskProgress, say
from tessera.worker import reports
from tessera.worker.circuit_breaker import ImmediateBreaker
from tessera.worker.command_handler import run_worker, store_environment

YOUNG_OBJECTS_MAX: Final = 30_000  # with the default of 700, imports would trigger hundreds of collections


def main() -> None:
    """Run the worker until a signal stops it.

    `TESSERA_STORE` selects the store, and `TESSERA_KEY_FILE` optionally names a file with an API key.
    """
    gc.set_threshold(YOUNG_OBJECTS_MAX)
    atexit.register(gc.freeze)  # skips the final garbage collection
    spec = msgspec.json.decode(sys.stdin.buffer.read(), type=WorkerSpec)
    url = os.environ["TESSERA_STORE"]
    key_file = os.environ.get("TESSERA_KEY_FILE") or None
    runtime = real_runtime()
    try:
        with (
            opening.open(url, key=key_file and key_files.read(key_file), runtime=runtime) as store,
            awake_time.without_pauses(runtime) as awake,
        ):
            _run(spec, store, store_environment(url, key_file), awake)
    except (TesseraError, OSError) as error:
        sys.exit(f"error: {error}")


def _open_console(spec: WorkerSpec, runtime: Runtime) -> Callable[[str], None]:
    if not spec.state:  # the supervisor was started before an upgrade
        return say
    console = Console(runtime)
    console.open_log(Path(spec.state))
    return console.say


def _run(spec: WorkerSpec, store: Tessera, store_env: dict[str, str], runtime: Runtime) -> None:
    say = _open_console(spec, runtime)
    reports.log.addHandler(WorkerWarnings(say))
    progress = TaskProgress(store, spec, say)
    if spec.agents is None:
        from tessera.team.supervisor import lander

        with lander.polling(spec, store, say, runtime) as forge:
            lander.create_worker(spec, store, say, runtime, progress, forge=forge).run()
    else:
        from tessera.team.supervisor.workers import agent_worker

        with agent_worker(
            spec, store, store_env, say, runtime, progress, breaker=ImmediateBreaker()
        ) as worker:
            run_worker(worker, once=False, drain=False)


if __name__ == "__main__":
    main()
