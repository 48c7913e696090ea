"""Crash the scenario in forks of one warmed-up process, because imports take longer than the scenario.

Each fork is a real process that opens the store itself and exits at the crash point without cleanup.
"""

from __future__ import annotations

import gc
import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tessera.core.runtime import real_runtime
from tessera.testing import DEATH
from tests.system.crash.scenario import Scenario

TIMEOUT_SECONDS = 60


@contextmanager
def crashing_scenarios() -> Iterator[Callable[..., None]]:
    """Yield a function that runs `Scenario(*arguments)` in a new process until it crashes at a given
    point.

    The point is `name:n` for the nth hit in the process, or `name:n@step` for the nth hit in that step.
    """
    with subprocess.Popen(
        [sys.executable, "-m", __name__],
        cwd=Path(__file__).parents[3],
        text=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as server:

        def die_at(point: str, *arguments: str) -> None:
            print(json.dumps([point, *arguments]), file=server.stdin, flush=True)
            code = int(server.stdout.readline())
            assert code == DEATH, f"{point} was never reached: the scenario exited with {code}"

        yield die_at


def _run_until(point: str, arguments: list[str]) -> None:
    os.environ["TESSERA_CRASH_AT"], _, step = point.partition("@")
    crash = real_runtime().crash_point
    scenario = None

    def reach(name: str) -> None:
        if not step or int(step) == (len(scenario.responses) if scenario else 0):
            crash(name)

    scenario = Scenario(*arguments, crash_point=reach)
    scenario.run()


def _serve() -> None:
    # One full run loads the modules that are imported lazily.
    with tempfile.TemporaryDirectory() as directory:
        scenario = Scenario(f"{directory}/store.db", f"{directory}/responses")
        scenario.run()
        scenario.store.close()
    gc.freeze()  # otherwise the collector makes each fork copy every page
    for line in sys.stdin:
        point, *arguments = json.loads(line)
        if (child := os.fork()) == 0:
            signal.alarm(TIMEOUT_SECONDS)
            _run_until(point, arguments)
            os._exit(0)
        _, status = os.waitpid(child, 0)
        sys.stdout.write(f"{os.waitstatus_to_exitcode(status)}\n")
        sys.stdout.flush()


if __name__ == "__main__":
    _serve()
