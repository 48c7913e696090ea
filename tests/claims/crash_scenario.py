"""Run a scenario of lite claims in a process that may crash at any point.

python crash_scenario.py STORE RESPONSES
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import msgspec

import tessera
from tessera.api.results import with_values
from tessera.core.runtime import real_runtime
from tessera.library import Tessera
from tessera.testing import World
from tests.claims.workspace_helpers import Steps, next_of, one_of, put, set_up_workspace

LEASE = 3_600
LATER = 61
Report = Callable[[str, Any], None]


def run_scenario(store: Tessera, world: World, report: Report) -> None:
    """Run every lite operation in repeatable steps.

    The scenario has a win, a lost contest, a claim interrupted before its message, a claim interrupted before
    it is settled, and their recovery.
    """
    set_up_workspace(store)
    first, second, third = (put(store, task_id=f"task_{n}", priority=-n) for n in range(3))
    slow = Steps(store, next_of("agt_ann", key="slow", lease_seconds=LEASE))
    if not slow.over:
        slow.take()
    report("direct", Steps(store, one_of(first, key="direct", lease_seconds=LEASE)).finish())
    report("slow", slow.finish())
    left = Steps(store, next_of("agt_bob", key="left", lease_seconds=LEASE))
    left.take()
    if not left.over:
        left.die()
    world.pass_seconds(LATER)
    store.recover_claims()
    late = Steps(store, next_of("agt_bob", key="late", lease_seconds=LEASE))
    for _ in range(2):
        if not late.over:
            late.take()
    if not late.over:
        late.die()
    world.pass_seconds(LATER)
    store.recover_claims()
    report("late", store.claim_next("drafts", "agt_bob", "late", lease_seconds=LEASE))
    report("none", store.claim_next("drafts", "agt_bob", "none", lease_seconds=LEASE))
    assert second != third


def main(path: str, responses_path: str) -> None:
    """Run the scenario, writing each response to disk before the next step."""
    world = World()
    runtime = replace(world.runtime(), crash_point=real_runtime().crash_point, new_id=real_runtime().new_id)
    with open(responses_path, "a", encoding="utf-8") as file, tessera.open(path, runtime=runtime) as store:

        def report(name: str, response: Any) -> None:
            file.write(json.dumps([name, msgspec.to_builtins(with_values(response))]) + "\n")
            file.flush()

        run_scenario(store, world, report)


if __name__ == "__main__":
    main(*sys.argv[1:3])
