"""Append two messages to a topic of a store, in a process that may die."""

from __future__ import annotations

import sys
from functools import partial

from tessera.access.grants import OWNER
from tessera.claims.local_log import LocalLog
from tessera.core.runtime import real_runtime
from tessera.storage.operations import run_steps
from tessera.storage.sqlite.thread_engine import DirectEngine

if __name__ == "__main__":
    engine = DirectEngine(sys.argv[1], real_runtime())
    for content in (b"1", b"2"):
        run_steps(LocalLog().append("0.0.4711", content), engine, OWNER, partial(bytes))
