"""A workspace's data does not leak through search, events, feeds or records."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from tessera.core.errors import Forbidden, ScopeDenied, TesseraError
from tessera.library import Tessera
from tests.claims.workspace_helpers import SECRETS, agents_key, fresh, put, set_up_workspace, won

WORDS = "polish seventeen brass lanterns"  # the content of both the ordinary and the workspace task


@pytest.fixture
def populated(store: Tessera) -> Tessera:
    """A store with two similar dead tasks, one of them in a workspace."""
    store.define_queue("plain", max_attempts=1)
    set_up_workspace(store)
    store.define_queue("drafts", max_attempts=1)
    brief = {"title": WORDS, "brief": WORDS}
    store.enqueue(queue="plain", kind="k", brief=brief, task_id="open")
    put(store, title=WORDS, brief=WORDS, input={"x": WORDS}, task_id="hidden")
    for lease in (store.claim("plain", "w"), won(store)):
        store.submit(lease.task_id, lease.fencing_token, WORDS, fresh(), ok=False, error=WORDS)
    assert {store.task(name).state for name in ("open", "hidden")} == {"dead"}
    return store


def test_search_hides_workspace_tasks(populated: Tessera) -> None:
    """Reflex matching and search reveal an ordinary dead task, but never a workspace's."""
    plain = populated.as_key(populated.issue_key(scopes=["store"]).key)
    for key in (plain, populated):
        for guess in (WORDS, "seventeen lanterns", "seventen lantrns"):
            assert [warning.task_id for warning in key.match_reflex(guess).warnings] == ["open"]
        assert {result.ref for result in key.search_nouns("brass lanterns")} == {"negative.knowledge/open"}
        assert [key.search_nouns(word) for word in ("ws_a", "agt_ann", "role_writer")] == [[], [], []]


QUERIES: dict[str, Callable[[Tessera, str, str], Any]] = {
    "workspace": lambda key, workspace, topic: key.workspace(workspace),
    "claims": lambda key, workspace, topic: key.claims(workspace),
    "claims_of_topic": lambda key, workspace, topic: key.claims(topic_id=topic),
    "topic_messages": lambda key, workspace, topic: key.topic_messages("role_writer", workspace),
    "keys": lambda key, workspace, topic: key.issue_key(scopes=["agent:runtime"], workspace_id=workspace),
    "role": lambda key, workspace, topic: key.define_role(workspace, "role_x", "X", topic_id=topic),
    "agent": lambda key, workspace, topic: key.define_agent(workspace, "agt_x"),
    "task": lambda key, workspace, topic: put(key, workspace),
}


@pytest.mark.parametrize("query", QUERIES)
def test_foreign_data_looks_like_missing_data(populated: Tessera, query: str) -> None:
    """Requests for another workspace's data get exactly the same errors as requests for missing data."""
    set_up_workspace(populated, "ws_b", "letters")
    topic = populated.workspace("ws_a").roles[0].topic_id
    for key in (populated.as_key(populated.issue_key(scopes=["store"]).key), agents_key(populated, "ws_b")):
        errors = []
        for workspace, name in (("ws_a", topic), ("ws_none", "0.0.77")):
            try:
                answer: Any = QUERIES[query](key, workspace, name)
            except TesseraError as rejection:
                answer = rejection.problem()
            errors.append(repr(answer).replace(workspace, "WORKSPACE"))
        assert errors[0] == errors[1]
        assert "'code'" in errors[0] or "claims=[]" in errors[0]


CALLS: dict[str, Callable[[Tessera], Any]] = {
    "feeds": lambda key: key.feeds(),
    "poll_feed": lambda key: key.poll_feed("news"),
    "publish_feed": lambda key: key.publish_feed("news", 1),
    "stores": lambda key: key.stores(),
    "list_records": lambda key: key.list_records("negative.knowledge"),
    "get_record": lambda key: key.get_record("negative.knowledge", "hidden"),
    "search_nouns": lambda key: key.search_nouns(WORDS),
    "match_reflex": lambda key: key.match_reflex(WORDS),
    "buckets": lambda key: key.buckets(),
    "events": lambda key: key.events(),
}


@pytest.mark.parametrize("call", CALLS)
def test_workspace_key_cannot_use_shared_storage(populated: Tessera, call: str) -> None:
    """A workspace's key cannot use shared storage or read the event log."""
    with pytest.raises((Forbidden, ScopeDenied)):
        CALLS[call](agents_key(populated))


def test_workspace_events_are_for_admins(populated: Tessera) -> None:
    """Other keys cannot read a workspace's events, and the events omit the task's content."""
    with pytest.raises(ScopeDenied):
        populated.as_key(populated.issue_key(scopes=["store"]).key).events()
    admin = populated.as_key(populated.issue_key(scopes=["admin"]).key)
    mine = [event for event in admin.events(limit=1_000) if event.task_id == "hidden"]
    assert {event.type for event in mine} >= {"claimed", "dead_lettered"}
    assert not any(word in repr(event) for event in mine for word in (WORDS, *SECRETS))


def test_shared_storage_gets_no_task_content(populated: Tessera) -> None:
    """A workspace writes nothing to shared storage except a tombstone without its brief or error."""
    plain = populated.as_key(populated.issue_key(scopes=["store"]).key)
    assert (plain.feeds(), sum(bucket.objects for bucket in plain.buckets())) == ([], 0)
    assert plain.stores() == ["negative.knowledge"]
    values = [record.value for record in plain.list_records("negative.knowledge").records]
    assert sorted(value["task_id"] for value in values) == ["hidden", "open"]
    (tombstone,) = [json.dumps(value) for value in values if value["task_id"] == "hidden"]
    assert not any(word in tombstone for word in (*WORDS.split(), "ws_a", "agt_ann"))
