"""A fixture with the URL of a new store on each engine."""

import pytest

from tests.system.cloudflare.databases import Databases

ENGINES = [
    "sqlite",
    pytest.param("postgres", marks=pytest.mark.external),
    pytest.param("d1", marks=[pytest.mark.external, pytest.mark.slow]),
]


@pytest.fixture(params=ENGINES)
def url(request, tmp_path):
    if request.param == "d1":
        with Databases(1) as databases:
            yield databases.urls[0]
    else:
        yield tmp_path / "s.db" if request.param == "sqlite" else request.getfixturevalue("dsn")
