"""The committed list of errors per operation, and the scan that keeps it current."""

from __future__ import annotations

from tessera.core.errors import NotFound, StaleLease
from tests.service.openapi.error_scan import TABLE, reachable_errors, table_source


def test_the_committed_list_is_current() -> None:
    """The list that the service uses matches the operations' code."""
    assert TABLE.read_text() == table_source(), "run: python -m tests.service.openapi.error_scan"


def test_the_scan_follows_imports_inside_functions() -> None:
    """Errors are found through a local import of a name and through a local import of a module."""

    def operation(found: bool) -> None:
        from tessera.core import errors
        from tessera.core.errors import NotFound as Missing

        raise errors.StaleLease if found else Missing

    operation.__module__ = "tessera.example"

    assert reachable_errors(operation) == {NotFound, StaleLease}
