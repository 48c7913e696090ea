"""The scan for the errors that an operation can raise."""

from __future__ import annotations

from generators.error_scan import reachable_errors
from tessera.core.errors import NotFound, StaleLease


def test_the_scan_follows_imports_inside_functions() -> None:
    """Errors are found through a local import of a name and through a local import of a module."""

    def operation(found: bool) -> None:
        from tessera.core import errors
        from tessera.core.errors import NotFound as Missing

        raise errors.StaleLease if found else Missing

    operation.__module__ = "tessera.example"

    assert reachable_errors(operation) == {NotFound, StaleLease}
