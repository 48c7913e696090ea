"""Claims and submits that share a transaction behave as if they ran one after another."""

from __future__ import annotations

import random
from typing import Any

import msgspec
import pytest

from tessera.api.operations import OPERATIONS
from tessera.core.errors import TesseraError
from tessera.core.models import decode
from tessera.library import Tessera
from tessera.testing import World, temporary_store
from tests.support.harness import LAPSE, SETTINGS
from tests.support.long_runs import cases
from tests.support.tables import Tables, file_of, tables

QUEUES = ("q", "r", "s")
Asks = list[tuple[Tessera, dict[str, Any]]]


def answers(store: Tessera, verb: str, asks: Asks, together: bool) -> list[Any]:
    """Run requests in order, in one shared transaction or separately, and return the responses."""
    engine = store._transport._engine
    run = OPERATIONS[verb].run()
    model = OPERATIONS[verb].request
    asked = [(holder._transport.caller(), decode(msgspec.json.encode(ask), model)) for holder, ask in asks]
    if together:
        found = engine.submit(lambda tx, runtime: run.for_many(tx, runtime, asked)).result()
    else:
        found = [_alone(engine, run, *one) for one in asked]
    return [_plain(one) for one in found]


def _plain(answer: Any) -> Any:
    """Convert a response or an error to its wire format."""
    if isinstance(answer, TesseraError):
        return answer.problem()
    return msgspec.json.decode(msgspec.json.encode(answer))


def _alone(engine: Any, run: Any, caller: Any, ask: Any) -> Any:
    """Run one request, and return its response or error."""
    try:
        return engine.submit(run, caller, ask).result()
    except TesseraError as refusal:
        return refusal


def unordered(found: Tables) -> Tables:
    """Return the tables without the values that depend on the order of work within one instant."""
    for table, column in (("events", "seq"), ("tasks", "revision")):
        found[table] = sorted(({**row, column: None} for row in found[table]), key=repr)
    return found


class Play:
    """A seeded random workload of several callers."""

    def __init__(self, seed: int, store: Tessera, world: World, together: bool) -> None:
        self._chance = random.Random(seed)
        self._store = store
        self._world = world
        self._together = together
        for queue in QUEUES:
            store.define_queue(queue, **{**SETTINGS, "weight": self._chance.randint(1, 3)})
        grants: list[dict[str, Any]] = [{}, {"queues": ["q", "r"]}, {"kinds": ["a"]}]
        self._callers = [store] + [store.as_key(store.issue_key(**grant).key) for grant in grants]
        self._keys = [f"key-{n}" for n in range(6)]
        self._leases: list[tuple[Tessera, str, int]] = []

    def turns(self, number: int) -> list[Any]:
        """Run a number of rounds and return all responses."""
        return [self._turn() for _ in range(number)]

    def _turn(self) -> Any:
        acts = [self._fill, self._claims, self._claims, self._submits, self._settle]
        return self._chance.choice(acts)()

    def _fill(self) -> Any:
        pick = self._chance.choice
        return self._store.enqueue_batch(
            {
                "queue": pick(QUEUES),
                "kind": pick("ab"),
                "brief": {},
                "priority": pick([0, 0, 1]),
                "delay_seconds": pick([0, 0, 0, LAPSE]),
            }
            for _ in range(self._chance.randint(1, 12))
        )

    def _settle(self) -> None:
        """Advance the clock, sometimes past the lease deadlines, and corrupt a brief."""
        self._world.pass_seconds(self._chance.choice([0.1, LAPSE]))
        if self._chance.random() < 0.3:
            file = file_of(self._store)
            file.execute(
                "update briefs set brief = '{\"x\":1}' where serial = (select max(serial) from tasks)"
            )
            file.close()

    def _claims(self) -> list[Any]:
        verb = self._chance.choice(["claim", "claim_batch"])
        asks = []
        for _ in range(self._chance.randint(2, 9)):
            ask: dict[str, Any] = {"worker": f"w{self._chance.randrange(3)}"}
            names = self._chance.sample(QUEUES, self._chance.choice([1, 1, 2, 3]))
            ask |= {"queue": names[0]} if len(names) == 1 else {"queues": names}
            for field, values in (("idempotency_key", self._keys), ("kinds", [["a"], ["b"], ["b", "a"]])):
                if self._chance.random() < 0.4:
                    ask[field] = self._chance.choice(values)
            if verb == "claim_batch":
                ask["limit"] = self._chance.randint(1, 4)
            asks.append((self._chance.choice(self._callers), ask))
        found = answers(self._store, verb, asks, self._together)
        for (holder, _), answer in zip(asks, found, strict=True):
            leases = answer.get("leases", [answer] if "worker" in answer else [])
            self._leases += [(holder, lease["task_id"], lease["fencing_token"]) for lease in leases]
        return found

    def _submits(self) -> list[Any]:
        asks: Asks = []
        for _ in range(self._chance.randint(2, 9) if self._leases else 0):
            holder, task_id, token = self._chance.choice(self._leases[-12:])
            asks.append(
                (
                    holder if self._chance.random() < 0.9 else self._chance.choice(self._callers),
                    {
                        "task_id": task_id,
                        "fencing_token": token,
                        "ok": self._chance.random() < 0.7,
                        "output": self._chance.randrange(9),
                        "idempotency_key": f"s{self._chance.randrange(40)}",
                    },
                )
            )
        return answers(self._store, "submit", asks, self._together) if asks else []


def played(seed: int, together: bool) -> tuple[list[Any], Tables]:
    """Return a workload's responses and final tables."""
    world = World(u=0.4)
    with temporary_store(world) as store:
        return Play(seed, store, world, together).turns(40), unordered(tables(store))


@pytest.mark.costly
@cases("seed", *range(30), always=3)
def test_together_is_as_one_after_another(seed: int) -> None:
    """Random claims and submits of four callers give the same responses and rows, grouped or not."""
    together = played(seed, together=True)
    apart = played(seed, together=False)

    assert together[0] == apart[0]
    assert together[1] == apart[1]
