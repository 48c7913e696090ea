"""The rule that makes git ignore a store in the checkout."""

from __future__ import annotations

from tessera.repository.git.checkout import Checkout
from tests.support.team.project import Project


def test_a_longer_rule_with_the_same_ending_is_another_rule(project: Project) -> None:
    exclude = project.path / ".git/info/exclude"
    others = "/.git/tessera/tessera.db*\n# /tessera.db*\n"
    exclude.write_text(others)
    checkout = Checkout(project.path)
    store = str(checkout.root / "tessera.db")

    checkout.ignore_store(store)
    checkout.ignore_store(store)
    assert exclude.read_text() == f"{others}/tessera.db*\n"

    checkout.unignore_store(store)
    assert exclude.read_text() == others
