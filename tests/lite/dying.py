"""Run a scenario of lite claims in a process that may crash at any point.

python dying.py STORE ANSWERS
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import msgspec

import tessera
from tessera.core.runtime import real_runtime
from tessera.library import Tessera
from tessera.library.json_to_python import with_values
from tessera.testing import World
from tests.lite.workspace_helpers import Steps, furnish, next_of, one_of, put

LEASE = 3_600
LATER = 61
Say = Callable[[str, Any], None]


def day(store: Tessera, world: World, say: Say) -> None:
    """Run every lite operation in repeatable steps.

    The scenario has a win, a lost contest, a claim interrupted before its message, a claim interrupted before
    it is settled, and their recovery.
    """
    furnish(store)
    first, second, third = (put(store, task_id=f"task_{n}", priority=-n) for n in range(3))
    slow = Steps(store, next_of("agt_ann", key="slow", lease_seconds=LEASE))
    if not slow.over:
        slow.take()
    say("direct", Steps(store, one_of(first, key="direct", lease_seconds=LEASE)).finish())
    say("slow", slow.finish())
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
    say("late", store.claim_next("drafts", "agt_bob", "late", lease_seconds=LEASE))
    say("none", store.claim_next("drafts", "agt_bob", "none", lease_seconds=LEASE))
    assert second != third


def main(path: str, answers: str) -> None:
    """Run the scenario, writing each response to disk before the next step."""
    world = World()
    runtime = replace(world.runtime(), reach=real_runtime().reach, new_id=real_runtime().new_id)
    with open(answers, "a", encoding="utf-8") as file, tessera.open(path, runtime=runtime) as store:

        def say(name: str, answer: Any) -> None:
            file.write(json.dumps([name, msgspec.to_builtins(with_values(answer))]) + "\n")
            file.flush()

        day(store, world, say)


if __name__ == "__main__":
    main(*sys.argv[1:3])
