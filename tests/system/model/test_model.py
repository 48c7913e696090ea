"""Random histories that mix all queue features, run on SQLite and on the model in `model.spec`.

`TESSERA_LONG=1` runs more histories, with new seeds. `TESSERA_MODEL_SEED` sets the first seed. A failure
prints a shrunken history as a call of `model.search.replay`, which can be pasted into a test.
"""

from __future__ import annotations

import pytest

from tessera.api.operations import OPERATIONS
from tests.support.operation_records import RECORDS
from tests.system.model.coverage import MODELLED, OTHER, WORKFLOW
from tests.system.model.engines import Sqlite
from tests.system.model.search import explore

pytestmark = pytest.mark.costly


def test_sqlite_agrees_with_the_model() -> None:
    explore(Sqlite(), runs=2, long_runs=200, length=400, must_reach=[*MODELLED, *WORKFLOW, *OTHER])


def test_every_mutating_operation_is_modelled_or_exempt() -> None:
    """A new operation needs an `@operation` in `model.spec`, or a reason in its record's `not_modelled`."""
    mutating = {name for name, row in OPERATIONS.items() if not row.reads}

    assert mutating - MODELLED == {name for name, record in RECORDS.items() if record.not_modelled}
