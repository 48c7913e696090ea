"""Pipelines that a release left unfinished end exactly as they would have without the upgrade."""

from __future__ import annotations

import json
from contextlib import chdir
from pathlib import Path

import pytest

from tests.system.released.fixtures import load_dump, unpack
from tests.system.released.pipelines.archives import ARCHIVES

pytestmark = pytest.mark.empty_database


@pytest.mark.costly
@pytest.mark.parametrize(
    "engine", ["sqlite", pytest.param("postgres", marks=[pytest.mark.external, pytest.mark.slow])]
)
@pytest.mark.parametrize("version", sorted(ARCHIVES))
def test_pipelines_finish(version: str, engine: str, tmp_path: Path, request: pytest.FixtureRequest) -> None:
    """Results, calls, idempotency keys, questions, children and costs are the same: nothing is repeated."""
    from tests.system.released.pipelines.driver import finish  # Pydantic AI would slow down collection

    with chdir(unpack(ARCHIVES[version], tmp_path) / engine):
        url = (
            "store.db" if engine == "sqlite" else load_dump(Path("store.sql"), request.getfixturevalue("dsn"))
        )
        expected, actual = json.loads(Path("finished.json").read_text()), finish(url)

    differences = [
        f"{queue}, {field}: {actual[queue][field]} instead of {value}"
        for queue, outcome in expected.items()
        for field, value in outcome.items()
        if actual[queue][field] != value
    ]
    assert not differences, "\n".join(differences)
