"""The long poll that notifies open pages of changes."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from queue import SimpleQueue

import pytest

import tessera
from tests.server.pages.ui_client import UiClient
from tests.server.running import BackgroundCall, RunningService, serving
from tests.system.cloudflare.databases import Databases


def next_version(ui: UiClient, known: str) -> str:
    """Wait for a version other than `known`."""
    response = ui.http.get("/admin/live", params={"version": known})
    assert response.status_code == 200
    return response.text


def check_every_kind_of_change(service: RunningService, store: tessera.Tessera) -> None:
    """Check that each change by another process ends a wait, and that other queues change nothing."""
    for name in ("mine", "other"):
        store.define_queue(name)
    with closing(UiClient(service)) as mine, closing(UiClient(service)) as other:
        mine.sign_in(store.issue_key(queues=["mine"]).key, "/admin")
        other.sign_in(store.issue_key(queues=["other"]).key, "/admin")
        first = version = next_version(mine, "0")
        changes: list[Callable[[], object]] = [
            lambda: store.enqueue(queue="mine", kind="k", brief={}, task_id="t"),
            lambda: store.claim("mine", "w"),
            lambda: store.heartbeat("t", 1, progress="halfway"),
            lambda: store.append_transcript("t", 1, 1, [{"kind": "message", "text": "hello"}]),
            lambda: store.record_steps("t", 1, [{"key": "fetch", "name": "fetch"}]),
        ]
        for index, change in enumerate(changes):
            change()
            earlier, version = version, next_version(mine, version)
            assert version != earlier, index

        assert next_version(other, "") == first
        assert mine.get("/admin/tasks").named("body")[0]["data-version"] == version
        assert "1 task" in mine.get("/admin/tasks?text=k").text


def test_changes_end_a_wait_within_the_keys_queues(service: RunningService) -> None:
    with tessera.open(str(service.store)) as store:
        check_every_kind_of_change(service, store)


def test_changes_end_a_wait_on_postgres(dsn: str, tmp_path: Path) -> None:
    with serving(tmp_path, "--store", dsn) as service, tessera.open(dsn) as store:
        check_every_kind_of_change(service, store)


@pytest.mark.slow
@pytest.mark.external
def test_changes_end_a_wait_on_d1(tmp_path: Path) -> None:
    with (
        Databases() as databases,
        tessera.open(url := databases.urls[0]) as store,
        serving(tmp_path, "--store", url) as service,
    ):
        check_every_kind_of_change(service, store)


def test_a_browser_holds_three_waits_until_the_service_stops(own_service: RunningService) -> None:
    """A fourth wait returns immediately, so that open pages never use all of a browser's connections."""
    with closing(UiClient(own_service)) as ui:
        assert ui.http.get("/admin/live").status_code == 401
        ui.sign_in(own_service.admin, "/admin")
        version = next_version(ui, "0")
        returned = SimpleQueue[str]()
        calls = [BackgroundCall(lambda: returned.put(next_version(ui, version))) for _ in range(4)]

        assert returned.get(timeout=120) == version
        assert returned.empty()
        assert own_service.stop() == 0
        for call in calls:
            call.join()
        assert returned.qsize() == 3
