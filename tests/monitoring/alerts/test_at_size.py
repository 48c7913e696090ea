"""Any number of alerts open, are delivered and close together, with a bounded number of statements."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice, product
from typing import Any

import pytest

import tessera
from tessera.core.runtime import real_runtime
from tessera.library import Tessera
from tessera.monitoring.alerts import stored_alerts
from tessera.monitoring.alerts.detection import DetectorState, PollResult, detect
from tessera.storage import catalogue, dialects
from tests.monitoring.alerts.polling import fail_with, park_with
from tests.monitoring.alerts.rules import EVERYTHING
from tests.system.cloudflare.databases import Databases

pytestmark = pytest.mark.slow

STATEMENTS_MAX = 12  # per transaction, for up to 3,000 alerts
ARRAY_WRITES = {
    name for name, statement in catalogue.load(dialect=dialects.POSTGRES).items() if statement.as_rows
} & {name for name, statement in catalogue.load(dialect=dialects.D1).items() if statement.as_rows}


class CountingTransaction:
    """A transaction wrapper that counts the statements a remote database would receive."""

    def __init__(self, tx: Any) -> None:
        self._tx = tx
        self.now = tx.now
        self.statements = 0

    def __getattr__(self, method: str) -> Any:
        def counted(name: str, /, *rows: Any, **params: Any) -> Any:
            self.statements += len(rows[0]) if method == "save_all" and name not in ARRAY_WRITES else 1
            return getattr(self._tx, method)(name, *rows, **params)

        return counted


class Sender:
    """A node that runs the transactions for sending batches of alerts to one channel."""

    def __init__(self, store: Tessera) -> None:
        self._engine = store._transport._engine
        self._me = stored_alerts.name_of_this_node(real_runtime())
        self._known = DetectorState()
        assert self._write(stored_alerts.take_role, self._me)

    def deliver(self) -> list[stored_alerts.Delivery]:
        """Save new alerts, and record the delivery of everything that is due."""
        while True:
            found: PollResult = self._engine.read(detect, EVERYTHING, self._known, False)
            assert self._write(stored_alerts.save_poll, self._me, found)
            self._known = found.known
            if not found.known.has_more:
                break
        found = self._engine.read(detect, EVERYTHING, self._known, False)
        sent = self._write(stored_alerts.begin_delivery, self._me, "desk", found.due["desk"], found.messages)
        if sent:
            self._write(stored_alerts.finish_delivery, "desk", sent, True, True)
        return sent

    def _write(self, operation: Any, *args: Any) -> Any:
        def counted(tx: Any, runtime: Any) -> tuple[Any, int]:
            counting = CountingTransaction(tx)
            return operation(counting, runtime, *args), counting.statements

        result, statements = self._engine.submit(counted).result()
        assert statements <= STATEMENTS_MAX, operation.__name__
        return result


@pytest.fixture
def d1_url() -> Iterator[str]:
    """An empty D1 database."""
    with Databases() as databases:
        yield databases.urls[0]


@pytest.fixture(params=["sqlite", "postgres", "d1"])
def store(request: pytest.FixtureRequest, tmp_path: Any) -> Iterator[Tessera]:
    """A store on each engine, whose queue `q` allows one attempt."""
    if request.param == "d1":
        url = request.getfixturevalue("d1_url")
    else:
        url = request.getfixturevalue("dsn") if request.param == "postgres" else str(tmp_path / "store.db")
    with tessera.open(url) as store:
        store.define_queue("q", max_attempts=1)
        yield store


def test_alerts_open_and_close_together(store: Tessera, request: pytest.FixtureRequest) -> None:
    """Each alert is delivered once when it opens and once when it closes."""
    sender = Sender(store)
    assert sender.deliver() == []
    is_local = request.node.callspec.params["store"] == "sqlite"
    for count in (1, 9, 300, 1_100) if is_local else (1, 9, 300):
        errors = [f"no {''.join(word)}" for word in islice(product("klmnopqr", repeat=4), count)]
        dead = fail_with(store, errors)
        parked = park_with(store, ["which one?"] * min(count, 300 if is_local else 9))
        total = len(dead) + len(parked)

        assert [delivery.is_closing for delivery in sender.deliver()] == [False] * total
        assert [len(alert.sent) for alert in store.alerts(limit=1_000).alerts] == [1] * min(total, 1_000)
        dead += fail_with(store, errors[:9])
        assert sender.deliver() == []
        assert [alert.tasks for alert in store.alerts(limit=1_000).alerts].count(2) == min(count, 9)

        store.dismiss_tasks(dead)
        store.cancel_tasks(parked, "not needed")
        assert [delivery.is_closing for delivery in sender.deliver()] == [True] * total
        assert (sender.deliver(), store.alerts().alerts) == ([], [])
