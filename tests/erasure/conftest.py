"""The usual store with the queue `q`, and an empty one on the engine that a test names."""

import pytest

from tests.support.store_fixtures import *  # noqa: F403
from tests.system.model.engines import D1, Postgres, Sqlite


@pytest.fixture
def url(request):
    name = getattr(request, "param", "sqlite")
    engine = D1() if name == "d1" else Sqlite()
    with Postgres(request.getfixturevalue("postgres")) if name == "postgres" else engine as stores:
        yield stores.new_store()
