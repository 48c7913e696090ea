"""A short history of test_model.py on D1, under miniflare."""

from __future__ import annotations

import pytest

from tests.system.model.engines import D1
from tests.system.model.search import explore

pytestmark = pytest.mark.slow


def test_d1_agrees_with_the_model() -> None:
    must_reach = ["split", "requeue", "remove_expired", "import_entries"]

    explore(D1(), runs=1, long_runs=10, length=120, must_reach=must_reach)
