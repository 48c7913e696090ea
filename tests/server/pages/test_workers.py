"""The table of workers tells live workers from those that are gone."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

import tessera
from tessera.core.runtime import real_runtime
from tests.server.pages.page_parts import table
from tests.server.pages.ui_client import UiClientFactory
from tests.server.running import RunningService, serving


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningService]:
    """Serve a store whose worker `killed` was last heard from two minutes ago."""
    directory = tmp_path_factory.mktemp("service")
    then = real_runtime().now_us() - 120_000_000
    runtime = replace(real_runtime(), now_us=lambda: then, scripted=True)
    with tessera.open(str(directory / "store.db"), runtime=runtime) as store:
        store.define_queue("q", miss_limit=10)
        for name in ("busy", "killed"):
            store.announce_worker(name, ["q"], 1)
            store.enqueue(queue="q", kind="k", brief={}, task_id=name)
            store.claim("q", name)
        store.submit("killed", 1, None, "done")
        store.update_statistics()
    with serving(directory) as running:
        yield running


def test_live_and_gone_workers(service: RunningService, ui_client: UiClientFactory) -> None:
    ui = ui_client(service.admin, "/admin")
    with tessera.open(f"http://127.0.0.1:{service.port}", key=service.admin) as store:
        store.announce_worker("new", ["q"], 1)

    states = {row[1]: row[-1].split()[0] for row in table(ui, "/admin/workers", "Workers")}
    assert states == {"busy": "working", "killed": "gone", "new": "idle"}
    assert "1 of 2 working, 1 gone" in ui.get("/admin/workers").text
