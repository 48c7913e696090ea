"""Lists of names: all of them come in pages, by one rule."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from tessera.core.errors import InvalidRequest
from tessera.core.limits import PAGE_MAX
from tessera.core.models import ListNames
from tessera.surface import SURFACE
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


def _names(verb: str, answer: Any) -> list[str]:
    return [getattr(one, IDS[verb]) if verb in IDS else one for one in answer]


def test_every_list_of_names_is_here() -> None:
    """Each verb that lists names has its maker in these tests, and its page in the library."""
    assert {row.name for row in SURFACE.values() if row.ask is ListNames} == MAKERS.keys()


def test_pages_have_their_bounds(harness: StoreHarness) -> None:
    """A page of nothing, or of more than a page may have, is refused."""
    refused(harness, "invalid_request", harness.store.queues_page, limit=0)
    refused(harness, "invalid_request", harness.store.keys_page, limit=PAGE_MAX + 1)
    refused(harness, "invalid_request", harness.store.workspaces_page, limit=0)


@pytest.mark.parametrize("verb", MAKERS)
def test_pages_hold_everything_once(harness: StoreHarness, verb: str) -> None:
    """Pages of two follow each other by `next` to an end that says so, and hold what the whole list holds."""
    made = {MAKERS[verb](harness, n) for n in range(5)}
    page_of = getattr(harness.store, f"{verb}_page")

    found, after = [], None
    while True:
        page = page_of(limit=2, after=after)
        names = _names(verb, getattr(page, verb))
        assert 0 < len(names) <= 2
        found += names
        if page.next is None:
            break
        assert (len(names), page.next) == (2, names[-1])
        after = page.next

    assert found == sorted(set(found))
    assert made <= set(found)
    assert found == _names(verb, getattr(harness.store, verb)())
    assert page_of(limit=len(found)).next is None
    assert getattr(page_of(after=found[-1]), verb) == []


@pytest.mark.parametrize("verb", MAKERS)
def test_limits_of_a_page(harness: StoreHarness, verb: str) -> None:
    """A page has 1 to 1,000 names, and 100 of them if nobody says how many."""
    for limit in (0, PAGE_MAX + 1):
        with pytest.raises(InvalidRequest, match="limit"):
            getattr(harness.store, f"{verb}_page")(limit=limit)
    for n in range(101):
        MAKERS[verb](harness, n)
    assert len(getattr(getattr(harness.store, f"{verb}_page")(), verb)) == 100


@pytest.mark.parametrize("verb", ["queues", "keys"])
def test_a_whole_list_is_longer_than_a_page(harness: StoreHarness, verb: str) -> None:
    """The library's lists go on after the largest page, and keys come in the order they were made."""
    made = [MAKERS[verb](harness, n) for n in range(PAGE_MAX + 1)]

    assert [name for name in _names(verb, getattr(harness.store, verb)()) if name != "q"] == made


def test_a_page_of_what_is_in_sight(harness: StoreHarness) -> None:
    """A page is filled with what exists for its reader, however much else lies between."""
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
    assert [one.workspace_id for one in inside.workspaces_page(limit=1).workspaces] == ["ws_3"]
    assert plain.workspaces_page().workspaces == []
