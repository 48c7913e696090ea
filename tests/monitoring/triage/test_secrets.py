"""Titles, errors and alerts are redacted whichever client or version has stored them."""

import pytest
from msgspec.structs import replace

from tessera.core.canonical_json import json_text, receipt_hash
from tessera.core.names import TOMBSTONES
from tessera.mcp.tool_catalog import catalog
from tessera.monitoring.alerts import detection
from tessera.monitoring.alerts.details import with_deaths
from tests.monitoring.alerts.rules import poll_once

SECRET = "q7Zr81mWx04Lp2"


@pytest.mark.parametrize(
    ("brief", "given", "shown", "edited"),
    [
        ({"api_key": SECRET, "user": "ann"}, None, "ann", "bob"),
        ({"password": "abc"}, None, '{"password":"[redacted]"}', "bob"),
        ({"credentials": {"value": SECRET}}, None, "[redacted]", "bob"),
        ({"url": f"redis://:{SECRET * 20}@db"}, None, "redis://:[redacted]…", "bob"),
        ({"password": "abc"}, "abc", "[redacted]", "bob"),  # as version 0.5 derived these two
        ({"password": "abc"}, "sync (abc)", "sync ([redacted])", "sync (bob)"),
        ({"token": SECRET}, f"Try {SECRET}", "Try [redacted]", "Try [redacted]"),
        ({"token": "ethereum"}, "Price of ethereum", "Price of ethereum", "Price of ethereum"),
        ({"user": "ann"}, "sync (nightly)", "sync (nightly)", "sync (nightly)"),
    ],
)
def test_titles(harness, brief, given, shown, edited):
    task_id = harness.enqueue(kind="sync", brief=brief, title=given)
    assert harness.store.overview().tasks[0].title == shown
    assert harness.store.task(task_id).brief == brief

    harness.store.edit_tasks([task_id], brief={"user": "bob"})

    assert harness.store.overview().tasks[0].title == edited


def test_a_clients_error_is_whole_only_where_programs_read_it(harness):
    store = harness.store
    lease = harness.leased()
    error = f"refused: password={SECRET}"

    receipt = store.submit(
        lease.task_id, lease.fencing_token, None, "key", ok=False, error=error, retry=False
    )

    assert receipt.sha256 == receipt_hash(lease.task_id, lease.fencing_token, False, json_text(None), error)
    assert store.results(lease.task_id)[0].error == error
    viewer = store.as_key(store.issue_key(scopes=["view"]).key)
    tool = next(each for each in catalog(True).values() if each.row.name == "task")
    assert viewer.results(lease.task_id)[0].error == error  # an auditor recomputes the receipt's hash
    assert SECRET in tool.encode(store.task(lease.task_id)).decode()
    for shown in (
        tool.encode(store.task(lease.task_id), short=True),
        store.failures(),
        store.overview(state="dead"),
        store.get_record(TOMBSTONES, lease.task_id),
    ):
        assert "password=[redacted]" in repr(shown)


def test_an_alert_that_was_stored_with_secrets_is_sent_without(store, world, monkeypatch):
    def unredacted(*args):
        return replace(with_deaths(*args), title=f"sync ({SECRET})", error=f"{SECRET} is wrong")

    monkeypatch.setattr(detection, "with_deaths", unredacted)
    poll_once(store, world.runtime())
    store.define_queue("q", max_attempts=1)
    task_id = store.enqueue(queue="q", kind="sync", brief={"password": SECRET})
    store.submit(task_id, store.claim("q", "w").fencing_token, None, "key", ok=False, error="wrong")

    (sent,) = poll_once(store, world.runtime())

    assert SECRET not in repr([sent, store.alerts()])
