"""The closing report of `tessera up`, for tests that have only a store."""

from __future__ import annotations

from tessera import Tessera
from tessera.team.supervisor import report, summary
from tessera.team.supervisor.advice import Advice


def report_lines(store: Tessera, queue: str, *store_flags: str) -> list[str]:
    """Return the report on all tasks of `queue`, without indentation and empty lines."""
    advice = Advice(store_flags)
    found = report.read(store, report.Run((queue,)), None, advice)
    return [line.text.strip() for line in summary.lines(found, advice) if line.text]
