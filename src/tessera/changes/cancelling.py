"""Cancel any task, and explain what that means for a change whose work has landed, or may have."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tessera.changes.lookups import find_change, landing_warning
from tessera.core.errors import InvalidState

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.models import TaskView


def cancel(store: Tessera, task_id: str, reason: str) -> TaskView:
    """Cancel a task, and return it.

    Raises:
        InvalidState: The task has already ended, or its work is landing or may have landed.
    """
    try:
        task = store.cancel(task_id, reason)
    except InvalidState as error:
        found = find_change(store, task_id)
        if found and found.change.landed:
            commit = found.change.landed.landed
            raise InvalidState(f"{error.detail}, and has landed as commit {commit[:12]}") from None
        if found and (warning := landing_warning(found)):
            raise InvalidState(warning) from None
        raise
    found = find_change(store, task_id)
    if found and (warning := landing_warning(found)):
        raise InvalidState(warning)
    return task
