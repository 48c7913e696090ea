"""All operations that list names share one pagination scheme."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from tessera.api.operations import OPERATIONS
from tessera.core.errors import InvalidRequest
from tessera.core.limits import PAGE_MAX
from tessera.core.models import ListNames
from tests.support.harness import StoreHarness
from tests.support.refusals import refused

Maker = Callable[[StoreHarness, int], str]


def _queue(harness: StoreHarness, n: int) -> str:
    return harness.store.define_queue(f"list-{n:04d}").name


def _workspace(harness: StoreHarness, n: int) -> str:
    return harness.store.define_workspace(f"ws_{n:04d}", "W").workspace_id


def _key(harness: StoreHarness, n: int) -> str:
    return harness.store.issue_key(name=str(n)).grant.key_id


def _schedule(harness: StoreHarness, n: int) -> str:
    task = {"queue": "q", "kind": "k", "brief": {}}
    return harness.store.define_schedule(f"list-{n:04d}", task=task, every_seconds=60).name


MAKERS: dict[str, Maker] = {
    "queues": _queue,
    "keys": _key,
    "stores": lambda harness, n: harness.store.put_record(f"list-{n:04d}", "k", n).store,
    "feeds": lambda harness, n: harness.store.publish_feed(f"list-{n:04d}", n).feed,
    "buckets": lambda harness, n: harness.store.define_bucket(f"list-{n:04d}").name,
    "workspaces": _workspace,
    "schedules": _schedule,
}
IDS = {
    "schedules": "name",
    "queues": "name",
    "keys": "key_id",
    "feeds": "feed",
    "buckets": "name",
    "workspaces": "workspace_id",
}


def _names(operation: str, items: Any) -> list[str]:
    return [getattr(item, IDS[operation]) if operation in IDS else item for item in items]


def test_every_list_operation_is_covered() -> None:
    """`MAKERS` has a factory for every operation that lists names."""
    assert {row.name for row in OPERATIONS.values() if row.request is ListNames} == MAKERS.keys()


def test_page_limits_out_of_range_are_rejected(harness: StoreHarness) -> None:
    """A page limit of 0 or above the maximum is rejected."""
    refused(harness, "invalid_request", harness.store.queues_page, limit=0)
    refused(harness, "invalid_request", harness.store.keys_page, limit=PAGE_MAX + 1)
    refused(harness, "invalid_request", harness.store.workspaces_page, limit=0)


@pytest.mark.parametrize("operation", MAKERS)
def test_pages_contain_every_item_once(harness: StoreHarness, operation: str) -> None:
    """Following `next` through pages of two yields the whole list, and `next` is None on the last page."""
    created = {MAKERS[operation](harness, n) for n in range(5)}
    page_of = getattr(harness.store, f"{operation}_page")

    found = []
    after = None
    while True:
        page = page_of(limit=2, after=after)
        names = _names(operation, getattr(page, operation))
        assert 0 < len(names) <= 2
        found += names
        if page.next is None:
            break
        assert (len(names), page.next) == (2, names[-1])
        after = page.next

    assert found == sorted(set(found))
    assert created <= set(found)
    assert found == _names(operation, getattr(harness.store, operation)())
    assert page_of(limit=len(found)).next is None
    assert getattr(page_of(after=found[-1]), operation) == []


@pytest.mark.parametrize("operation", MAKERS)
def test_limits_of_a_page(harness: StoreHarness, operation: str) -> None:
    """The page limit must be between 1 and 1,000, and defaults to 100."""
    for limit in (0, PAGE_MAX + 1):
        with pytest.raises(InvalidRequest, match="limit"):
            getattr(harness.store, f"{operation}_page")(limit=limit)
    for n in range(101):
        MAKERS[operation](harness, n)
    assert len(getattr(getattr(harness.store, f"{operation}_page")(), operation)) == 100


@pytest.mark.costly
@pytest.mark.parametrize("operation", ["queues", "keys"])
def test_list_methods_fetch_every_page(harness: StoreHarness, operation: str) -> None:
    """The library's list methods continue past the largest page, and list keys in creation order."""
    created = [MAKERS[operation](harness, n) for n in range(PAGE_MAX + 1)]

    assert [name for name in _names(operation, getattr(harness.store, operation)()) if name != "q"] == created


def test_pages_skip_hidden_items(harness: StoreHarness) -> None:
    """A page is filled with items that the caller can see, however many hidden items lie between them."""
    for n in range(6):
        queue = _queue(harness, n)
        workspace = harness.store.define_workspace(f"ws_{n}", "W").workspace_id
        if n % 2:
            harness.store.assign_queue(workspace, queue)
    plain = harness.store.as_key(harness.store.issue_key().key)
    inside = harness.store.as_key(
        harness.store.issue_key(scopes=["agent:runtime"], workspace_id="ws_3", queues=["list-0003"]).key
    )

    page = plain.queues_page(limit=2)
    assert (_names("queues", page.queues), page.next) == (["list-0000", "list-0002"], "list-0002")
    assert _names("queues", plain.queues_page(limit=2, after="list-0002").queues) == ["list-0004", "q"]
    assert [*_names("queues", inside.queues_page(limit=1).queues), inside.queues_page(limit=1).next] == [
        "list-0003",
        None,
    ]
    assert [item.workspace_id for item in inside.workspaces_page(limit=1).workspaces] == ["ws_3"]
    assert plain.workspaces_page().workspaces == []
