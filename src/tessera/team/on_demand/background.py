"""Run a verification in a separate process, which outlasts the command or the tool call that wants it."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final

from tessera.repository.git.clone import content_of
from tessera.team.started.records import Records
from tessera.team.supervisor import processes

_PROGRAM: Final = (sys.executable, "-P", "-m", "tessera.team.supervisor.verification_process")


def start(records: Records, root: Path, target: str, settings: str) -> Callable[[], bool]:
    """Verify `target` with the settings of this digest. Return a function that is true while that runs.

    A process that does the same already is joined. Any other is stopped.
    """
    job = records.verifier.with_suffix(".job")
    wanted = os.fsencode(f"{target} {settings}")
    if processes.is_held(records.verifier) and content_of(job) == wanted:
        return lambda: processes.is_held(records.verifier)
    processes.end(records.verifier, signal.SIGTERM)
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
