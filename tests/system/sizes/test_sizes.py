"""Every operation that takes or touches many rows, at 0, 1, 9, 300 and its maximum, on each engine.

A normal run covers part of the table (see `Case.sizes_on`); TESSERA_LONG=1 covers all of it.
"""

from __future__ import annotations

import msgspec
import pytest

from tessera.api.operations import OPERATIONS
from tessera.errors import InvalidRequest
from tests.system.sizes import bulk_cases, data_cases, task_cases  # noqa: F401 - importing them registers their cases
from tests.system.sizes.queue_fixture import QueueFixture
from tests.system.sizes.table import CASES, ENGINES, Case

# These leave hundreds of queues behind, which every later reap has to visit.
LAST = (task_cases.claim_from_many_queues, bulk_cases.many_queues_are_due_together)
RUNS = [
    pytest.param(engine, case, size, id=f"{engine}-{case.check.__name__}-{size}")
    for engine in ENGINES
    for case in sorted(CASES, key=lambda case: case.check in LAST)
    for size in case.sizes_on(engine)
]


@pytest.mark.slow
@pytest.mark.parametrize(("url", "case", "size"), RUNS, indirect=["url"], scope="module")
def test_size(fixture: QueueFixture, case: Case, size: int) -> None:
    """An operation works at every size within its limits, and names the problem outside them."""
    if case.accepts(size):
        case.check(fixture, size)
    else:
        with pytest.raises(InvalidRequest, match=case.error):
            case.check(fixture, size)


def test_every_operation_that_takes_a_list_has_a_case() -> None:
    """Add a case to the table when you add such an operation."""
    covered = {operation for case in CASES for operation in case.operations}
    take_lists = {
        name
        for name, row in OPERATIONS.items()
        if any("list[" in str(field.type) for field in msgspec.structs.fields(row.request))
    }
    assert take_lists <= covered <= OPERATIONS.keys()
