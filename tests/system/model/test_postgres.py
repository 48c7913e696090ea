"""The histories of test_model.py on PostgreSQL."""

from __future__ import annotations

from tests.system.model.coverage import WORKFLOW
from tests.system.model.engines import Postgres
from tests.system.model.search import explore


def test_postgres_agrees_with_the_model(postgres: str) -> None:
    explore(Postgres(postgres), runs=1, long_runs=40, length=400, must_reach=WORKFLOW)
