"""Run one operation on several copies of a store, killing it before a different SQL statement each time.

    kill_before_statement.py OPERATION REQUEST INSTANT_US COPY…

The process for the nth copy is killed before its nth statement, and the one for the last copy runs to
completion. Prints one exit code per line, negative for a signal.
"""

from __future__ import annotations

import os
import signal
import sys
from typing import Any

import apsw

import tessera
from tessera.testing import World


class Countdown:
    """An SQL tracer that kills the process when its statement count reaches zero."""

    def __init__(self) -> None:
        self.left = 0

    def __call__(self, _cursor: Any, _text: str, _bindings: Any) -> bool:
        self.left -= 1
        if self.left == 0:
            os.kill(os.getpid(), signal.SIGKILL)
        return True


def run(path: str, nth: int, operation: str, request: bytes, now_us: int) -> None:
    """Run the operation at time `now_us`, and kill the process before its nth statement (never if 0)."""
    countdown = Countdown()

    def watch(connection: apsw.Connection) -> None:
        connection.exec_trace = countdown

    apsw.connection_hooks.append(watch)
    with tessera.open(path, runtime=World(now_us=now_us).runtime()) as store:
        countdown.left = nth
        store._transport.call(operation, request)


def main(operation: str, request: str, now_us: str, *copies: str) -> None:
    """Fork one child per copy and print its exit code."""
    for nth, copy in enumerate(copies, 1):
        child = os.fork()
        if not child:
            run(copy, nth if nth < len(copies) else 0, operation, request.encode(), int(now_us))
            os._exit(0)
        _, status = os.waitpid(child, 0)
        sys.stdout.write(f"{os.waitstatus_to_exitcode(status)}\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
