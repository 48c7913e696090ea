"""The histories of test_model.py on PostgreSQL."""

from __future__ import annotations

from model.coverage import WORKFLOW
from model.engines import Postgres
from model.search import explore


def test_postgres_agrees_with_the_model(postgres: str) -> None:
    explore(Postgres(postgres), runs=2, long_runs=40, length=400, must_reach=WORKFLOW)
