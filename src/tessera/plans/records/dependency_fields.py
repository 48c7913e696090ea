"""Translate the commands' `depends_on` (must succeed) and `after` (must end) into a request's fields."""

from __future__ import annotations

from typing import Any


def request_fields(task: Any) -> Any:
    """Return a task with `needs` and `depends_on` as the store means them. Leave invalid values for it."""
    if not isinstance(task, dict) or not ("depends_on" in task or "after" in task):
        return task
    fields = dict(task)
    if needed := fields.pop("depends_on", None):
        also = fields.get("needs")
        fields["needs"] = needed + also if isinstance(needed, list) and isinstance(also, list) else needed
    if after := fields.pop("after", None):
        fields["depends_on"] = after
    return fields
