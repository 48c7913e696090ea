"""The main program of each process of `tessera work --processes`.

The first argument is the file for the process's metrics, and the others are those of `tessera`. A deliberate
exit has its own codes, because a task or a C library can end the process with 0 or 1 too.
"""

from __future__ import annotations

import faulthandler
import os
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

from prometheus_client import REGISTRY, write_to_textfile

from tessera.cli.main import main
from tessera.core import settings
from tessera.core.runtime import Runtime, real_runtime
from tessera.worker import metrics, monitoring

ENDED: Final = 110
FAILED: Final = {111: 1, 112: 2}  # with the command's exit codes
FROZEN_SECONDS_MAX: Final = 120  # for which C code may keep every other thread from running


def _write_metrics_forever(file: str, has_metrics: bool, runtime: Runtime) -> None:
    while True:
        faulthandler.dump_traceback_later(FROZEN_SECONDS_MAX, exit=True, file=2)  # works without the GIL
        if has_metrics and monitoring.started.wait(1):
            with suppress(Exception):  # such as a full disk, or an error in the application's collector
                write_to_textfile(file, REGISTRY)
        runtime.sleep(1)


def _run_worker_process(file: str, *arguments: str) -> None:
    faulthandler.enable()
    has_metrics = settings.for_worker(os.environ).metrics_port is not None
    if has_metrics:
        del os.environ["TESSERA_METRICS_PORT"]  # the supervisor listens there
        metrics.collect()
    threading.Thread(
        target=_write_metrics_forever, args=(file, has_metrics, real_runtime()), daemon=True
    ).start()
    try:
        main(arguments, prog_name="tessera", obj=Path(file).name)
    except SystemExit as ending:
        sys.exit(ENDED + ending.code if isinstance(ending.code, int) else ending.code)


if __name__ == "__main__":
    _run_worker_process(*sys.argv[1:])
