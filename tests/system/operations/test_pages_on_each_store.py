"""Every page renders on each engine, after retention, and on the stores of earlier releases."""

from __future__ import annotations

from pathlib import Path

import pytest

import tessera
from tessera.server.pages.rendering import path_of
from tests.server.pages.every_page import check_lifetime, read_all, signed_in, unrendered
from tests.server.pages.retried_tasks import check_counts
from tests.system.released import conftest as released_fixtures

pytestmark = pytest.mark.slow

released = released_fixtures.released
STORES = ("tessera.db", "rules.db", "workflows.db", "project/tessera.db")


def test_sqlite(tmp_path: Path) -> None:
    check_lifetime(str(tmp_path / "tessera.db"), tmp_path)


def test_postgres(dsn: str, tmp_path: Path) -> None:
    check_lifetime(dsn, tmp_path)


def test_counts_on_postgres(dsn: str, tmp_path: Path) -> None:
    with signed_in(dsn, tmp_path) as ui, tessera.open(dsn) as store:
        check_counts(store, ui)


def test_released_stores(released: Path) -> None:
    """Each task, question and queue has its page, before and after the history has been counted."""
    for path in filter(Path.exists, map(released.joinpath, STORES)):
        with signed_in(str(path), path.parent) as ui, tessera.open(path) as store:
            queues = [queue.name for queue in store.queues()]
            task_ids = [task.task_id for queue in queues for task in store.tasks(queue).tasks]
            asked = [question.question_id for question in store.questions().questions]
            values = {"task_id": task_ids, "question_id": asked, "queue": queues, "number": ["1"]}
            read_all(ui, values)
            while store.update_statistics().more:
                pass
            responses = read_all(ui, values)
            assert {template for template in unrendered(responses) if "{" not in template} == set()
            for task_id in task_ids:
                ui.get(path_of("admin", "tasks", task_id))
                ui.get(path_of("admin", "tasks", task_id, "workflow"))
