"""The rules for which tasks an agent may claim, and the states that a claim can be in."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final, Literal

RESERVED, CLAIMED, MISSED, VOID = range(4)
CLAIM_STATES: Final = ("reserved", "claimed", "missed", "void")


def eligible_roles(assigned: Collection[str], requested: Sequence[str] | None) -> frozenset[str]:
    """Return the roles under which an agent may claim tasks.

    These are the `assigned` roles. If `requested` is not None, only roles that are in both are returned.
    """
    return frozenset(assigned) if requested is None else frozenset(assigned) & frozenset(requested)


def unmet_requirement(
    role_id: str, needed: Collection[str], roles: Collection[str], capabilities: Collection[str]
) -> Literal["role_not_assigned", "missing_capability"] | None:
    """Return the reason why an agent is not eligible for a task, or None if it is eligible."""
    if role_id not in roles:
        return "role_not_assigned"
    return None if set(needed) <= set(capabilities) else "missing_capability"
