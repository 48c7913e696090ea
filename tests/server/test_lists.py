"""Pagination behaviour common to all lists."""

from __future__ import annotations

from urllib.parse import urlencode

import pytest

from tests.server.operation_data import ROWS, OperationData, path_and_fields
from tests.server.running import RunningService


@pytest.mark.parametrize(
    "name",
    [name for name, row in ROWS.items() if row.method == "GET" and "after" in row.request.__struct_fields__],
)
def test_an_empty_after_is_the_same_as_omitting_it(service: RunningService, name: str) -> None:
    """An empty `after` is the same as omitting it."""
    row = ROWS[name]
    path, fields = path_and_fields(OperationData(service), row)
    if row.flag is not None:
        fields[row.flag] = "true"
    whole, again = (service.get(f"{path}?{urlencode({**fields, **extra})}") for extra in ({}, {"after": ""}))
    assert (whole.status, again.status) == (200, 200)
    assert {**again.json, "as_of": None} == {**whole.json, "as_of": None}  # `as_of` is the query time
