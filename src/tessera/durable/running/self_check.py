"""Refuse to run task functions on a Python whose bytecode or frames Tessera misreads.

Both change between versions. A misread loop or handler would silently change which steps are reused.
"""

from __future__ import annotations

import platform
import runpy
from functools import cache
from typing import Final

from tessera.worker.outcomes import Unfit

TESTED_PYTHONS: Final = "3.11 to 3.15"


@cache
def check_python() -> None:
    """Raise `Unfit` unless some known functions are read correctly."""
    known = runpy.run_module("tessera.durable.running.known_functions", run_name="known_functions")
    checks = {name: check for name, check in known.items() if name.startswith("check_")}
    for name, check in checks.items():
        try:
            is_correct = check()
        except Exception as error:
            raise _refusal(name) from error
        if not is_correct:
            raise _refusal(name)


def _refusal(check: str) -> Unfit:
    subject = check.removeprefix("check_").replace("_", " ")
    return Unfit(
        f"durable tasks cannot run on {platform.python_implementation()} {platform.python_version()}: "
        f"Tessera's self-check of bytecode and frames failed for {subject}, so a replay could return wrong "
        f"results. Upgrade Tessera, or use CPython {TESTED_PYTHONS}. Enqueuing, plain workers and coding "
        "agents are not affected"
    )
