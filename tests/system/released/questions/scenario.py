"""Requests that the release made for the archive, and that this version repeats."""

from __future__ import annotations

from typing import Any
from unittest import mock

from tessera import Tessera
from tessera.landing.merging import approvals
from tessera.repository.permissions.rules import Request

ANSWERS = {
    Request("execute", "make\nin: /etc", directory="/srv"): "allow",
    Request("edit", "Two files", ("a b", "c"), details="one\nwith: two"): "refuse",
    Request("other", "unnamed", is_complete=False): "allow",
    (STANDING := Request("fetch", "https://example.com/")): "always",
    (REVOKED := Request("execute", "rm -r build")): "always",
}
OPEN = Request("execute", "make install")


def landing_outcomes(store: Tessera, task_id: str, file: str = "swarm.toml") -> list[Any]:
    """Return what two stages decide about a branch that needs approval for every reason."""
    repository, candidate = mock.Mock(target="main"), mock.Mock(reply=None)
    repository.clone.git.text.return_value = "abc1234 One\ndef5678 Two"
    repository.clone.used_by_git.return_value = [file]
    repository.clone.git.is_ancestor = lambda _, descendant: descendant != "base"
    candidate.excluded_commits.return_value = []
    candidate.work = mock.Mock(branch="tessera/a/1", commit="c" * 40, bases=["other"])
    candidate.context.lease.task_id, candidate.context.handover = task_id, store.handover(task_id)
    ask = approvals.ask

    def ask_as_then(candidate: Any, question: str, facts: dict[str, str]) -> Any:
        """Add the one reason that only the release asked about."""
        return ask(candidate, question, facts | ({"removed": "d"} if "cancelled" in facts else {}))

    with (
        mock.patch.object(approvals, "ask", ask_as_then),
        mock.patch.object(approvals.earlier_work, "require_needed_work"),
        mock.patch.object(approvals, "_changed_settings", return_value=[file]),
        mock.patch.object(approvals.own_change, "cancelled_branches", return_value=["b", "c"]),
    ):
        return [
            approvals.hold_for_approval(repository, candidate, "base"),
            approvals.hold_git_programs(repository, candidate, "tip", "merged"),
        ]
