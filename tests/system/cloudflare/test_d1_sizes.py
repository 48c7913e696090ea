"""Large operations on D1: they stay within its size limits, and need few round trips."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

import tessera
from tessera.core.errors import InvalidRequest
from tessera.core.runtime import Runtime, real_runtime
from tessera.library import Tessera
from tessera.queue.models import Lease
from tessera.storage.d1 import worker
from tessera.storage.d1.engine import D1Engine
from tessera.storage.d1.statements import RESULT_BYTES_MAX, prepared
from tessera.storage.port import Transaction
from tessera.testing import World
from tests.system.cloudflare.databases import Databases
from tests.system.cloudflare.production import Production, has_too_many_arguments, is_write, production

pytestmark = pytest.mark.slow

LARGE = "x" * 900_000
MANY_LARGE = 18  # together they exceed one request


@pytest.fixture(scope="module")
def urls() -> Iterator[Iterator[str]]:
    with Databases(12) as databases:
        yield iter(databases.urls)


@pytest.fixture
def url(urls: Iterator[str]) -> str:
    return next(urls)


@pytest.fixture
def cloudflare(url: str) -> Iterator[Production]:
    with production(url) as proxy:
        yield proxy


@pytest.fixture
def store(cloudflare: Production, world: World) -> Iterator[Tessera]:
    with tessera.open(cloudflare.url, runtime=world.runtime()) as store:
        store.define_queue("q")
        yield store
        assert store.counts(recount=True).agree


def claim(store: Tessera) -> Lease:
    lease = store.claim("q", "w")
    assert lease is not None
    return lease


def test_large_briefs(store: Tessera) -> None:
    """A batch that cannot fit changes nothing, and a claim returns fewer leases than its limit."""
    specs = [{"queue": "q", "kind": "k", "brief": {"n": n, "text": LARGE}} for n in range(MANY_LARGE)]
    with pytest.raises(InvalidRequest, match=r"too large for one D1 transaction.*fewer items"):
        store.enqueue_batch(specs)
    assert store.counts().queues["q"].ready == 0

    store.enqueue_batch(specs[:8])
    leases = store.claim_batch("q", "w", 100)
    assert 1 < len(leases) < 8
    assert [lease.brief for lease in leases] == [spec["brief"] for spec in specs[: len(leases)]]
    assert store.counts().queues["q"].leased == len(leases)


def test_no_statement_passes_too_many_arguments() -> None:
    assert has_too_many_arguments(f"select max({', '.join('n' * 33)}) from missing")
    assert [name for name, statement in prepared().items() if has_too_many_arguments(statement.text)] == []


def test_the_largest_documents_fit_when_escaped(store: Tessera) -> None:
    """Each quotation mark takes two bytes in a document, and four in a JSON array of rows."""
    document = {"text": '"' * 524_000}
    store.enqueue_batch([{"queue": "q", "kind": "k", "brief": document}] * 2)
    leases = store.claim_batch("q", "w", 2)
    store.submit_batch(
        {"task_id": lease.task_id, "fencing_token": 1, "output": document, "idempotency_key": lease.task_id}
        for lease in leases
    )
    store.publish_feed("feed", document)

    assert [lease.brief == document for lease in leases] == [True, True]
    assert store.counts().queues["q"].done == 2


def test_large_outputs(store: Tessera, cloudflare: Production, url: str, world: World) -> None:
    """A parent whose children's outputs exceed one result is claimed, also while another process writes."""
    store.enqueue(queue="q", kind="k", brief={})
    parent = claim(store)
    children = store.split(parent.task_id, parent.fencing_token, [{"brief": {}}] * MANY_LARGE)
    submits = [
        {"task_id": item.task_id, "fencing_token": 1, "output": LARGE, "idempotency_key": item.task_id}
        for item in store.claim_batch("q", "w", MANY_LARGE)
    ]
    with pytest.raises(InvalidRequest, match="too large for one D1 transaction"):
        store.submit_batch(submits)
    assert store.counts().queues["q"].leased == MANY_LARGE
    store.submit_batch(item if n < 8 else item | {"output": n} for n, item in enumerate(submits))

    with tessera.open(url, runtime=world.runtime()) as other:

        def interfere(_body: bytes) -> None:
            other.publish_feed("unrelated", {})

        cloudflare.intercept = interfere
        outcomes = claim(store).children
        cloudflare.intercept = lambda _: None
    assert [item.task_id for item in outcomes] == children
    assert [item.output for item in (outcomes[0], outcomes[-1])] == [LARGE, MANY_LARGE - 1]
    assert cloudflare.largest_response < RESULT_BYTES_MAX


def test_large_resume_inputs(store: Tessera) -> None:
    """The rows that a claim compares before it commits exceed D1's limit for one value."""
    task_id = store.enqueue(queue="q", kind="k", brief={})
    for _ in range(3):
        store.park(task_id, claim(store).fencing_token, "More?")
        store.resume(task_id, LARGE)

    assert [item.input for item in claim(store).inputs] == [LARGE] * 3


def test_long_texts_are_moved_in_small_pages(cloudflare: Production, tmp_path: Path) -> None:
    """Pages are bounded by bytes in every table. Escaped, these rows exceed one request."""
    with tessera.open(tmp_path / "home.db") as home:
        home.define_queue("q")
        for _ in range(5):
            task_ids = home.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}}] * 200)
            home.cancel_tasks(task_ids, "\x1b[0m" * 2_000)

    assert tessera.migrate_store(str(tmp_path / "home.db"), cloudflare.url).verified.ok
    assert cloudflare.largest_response < 12_000_000


def test_many_dependents_are_released_in_few_round_trips(store: Tessera, cloudflare: Production) -> None:
    first = store.enqueue(queue="q", kind="k", brief={})
    store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}, "depends_on": [first]}] * 1_000)
    lease = claim(store)
    writes = list[int]()
    cloudflare.requests = 0
    cloudflare.intercept = lambda body: writes.append(len(body)) if is_write(body) else None

    store.submit(first, lease.fencing_token, {}, idempotency_key="key")
    assert cloudflare.requests < 12
    assert writes[0] < 1_000 * 300
    assert store.counts().queues["q"].ready == 1_000


def test_a_bulk_edit_takes_few_round_trips(store: Tessera, cloudflare: Production) -> None:
    task_ids = store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}}] * 200)
    cloudflare.requests = 0

    store.edit_tasks(task_ids, brief={"model": "small"})
    assert cloudflare.requests < 20
    assert store.task(task_ids[-1]).brief == {"model": "small"}


def test_overdue_work_is_divided_until_it_fits(store, world, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise every claim on the queue would fail on the same oversized transaction."""
    store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}, "cancel_after_seconds": 1}] * 100)
    kept = store.enqueue(queue="q", kind="k", brief={})
    world.pass_seconds(2)
    monkeypatch.setattr(worker, "REQUEST_BYTES_MAX", 20_000)

    assert claim(store).task_id == kept
    assert store.counts().queues["q"].cancelled == 100


def test_one_changed_row_among_many_is_noticed(store: Tessera, url: str) -> None:
    """Reads in a loop are fetched ahead and compared together, without missing a conflict."""
    keys = [f"key-{n}" for n in range(300)]
    for first in range(0, 300, 100):
        store.put_records({"store": "s", "key": key, "value": {}} for key in keys[first : first + 100])
    attempts: list[list[int]] = []

    def operation(tx: Transaction, _runtime: Runtime, wanted: list[str]) -> None:
        attempts.append([tx.one("record_head", store="s", key=key).version for key in wanted])
        if len(attempts) == 1:
            store.put_record("s", keys[-1], {}, expected_version=1)
        tx.write("set_meta", name="sum", value=sum(attempts[-1]))

    with closing(D1Engine(url, real_runtime())) as engine:
        engine.submit(operation, keys).result()
        assert engine.database.spent.round_trips < 12
    assert [sum(versions) for versions in attempts] == [300, 301]


def test_a_change_in_a_long_comparison_is_noticed(store: Tessera, url: str) -> None:
    """The rows of one read are compared in several parts, and a row is added after the last of them."""
    description = "d" * 8_000
    counts = list[int]()
    for number in range(60):
        store.define_bucket(f"b{number:02}", description)

    def operation(tx: Transaction, _runtime: Runtime) -> None:
        counts.append(len(tx.all("buckets_page", after="", limit=100)))
        if len(counts) == 1:
            store.define_bucket("zz", description)
        tx.write("set_meta", name="buckets", value=counts[-1])

    with closing(D1Engine(url, real_runtime())) as engine:
        engine.submit(operation).result()
    assert counts[1:] == [counts[0] + 1]


def test_reap_scans_the_queues_once_for_all_that_are_due(store, cloudflare, world) -> None:
    """More queues are due than one turn processes."""
    for number in range(12):
        store.define_queue(f"q{number}")
    store.enqueue_batch({"queue": f"q{n}", "kind": "k", "brief": {}, "delay_seconds": 1} for n in range(12))
    world.pass_seconds(2)
    scan = b"h.queue = q.queue and h.expires_at"
    scans = list[bool]()
    cloudflare.intercept = lambda body: scans.append(scan in body and not is_write(body))

    assert store.reap() == 12
    assert sum(scans) == 2


def test_a_claim_that_is_too_large_does_not_fail_its_submits(store: Tessera) -> None:
    """`submit_and_claim` leaves briefs that exceed one response to `claim_batch`."""
    store.enqueue(queue="q", kind="k", brief={}, task_id="held")
    store.claim("q", "w")
    store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {"text": LARGE}}] * 7)

    both = store.submit_and_claim(
        [{"task_id": "held", "fencing_token": 1, "idempotency_key": "k"}], "q", "w", 7
    )

    assert (both.results[0].state, both.leases, both.retry_after_seconds) == ("done", [], 0)
