"""The role and capability checks for claims."""

from __future__ import annotations

import pytest

from tessera.claims.rules import eligible_roles, unmet_requirement


@pytest.mark.parametrize(
    ("requested", "found"),
    [(None, {"a", "b"}), ([], set()), (["a"], {"a"}), (["c"], set()), (["b", "c", "b"], {"b"})],
)
def test_eligible_roles(requested: list[str] | None, found: set[str]) -> None:
    """An agent claims in the requested roles that it has. None means all roles, and an empty list none."""
    assert eligible_roles(["a", "b"], requested) == found


def test_role_and_capabilities_are_required() -> None:
    """The role comes first, then every capability that is needed."""
    assert unmet_requirement("a", [], {"a"}, []) is None
    assert unmet_requirement("a", ["x"], {"a"}, ["x", "y"]) is None
    assert unmet_requirement("a", ["x", "z"], {"a"}, ["x", "y"]) == "missing_capability"
    assert unmet_requirement("b", ["x"], {"a"}, ["x"]) == "role_not_assigned"
