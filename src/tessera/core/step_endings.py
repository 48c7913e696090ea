"""Recognize the steps that were ended on purpose, which views show as neither successes nor failures."""

from typing import Final

# How the `detail` of these entries begins (see durable/history/entries.py).
_STEP_ENDINGS: Final = {'{"type":"stopped"': "stopped", '{"type":"abandoned"': "cancelled"}


def step_interruption(detail: str) -> str:
    """Return "stopped", "cancelled" or an empty string, given at least the start of a step's `detail`."""
    return _STEP_ENDINGS.get(detail.partition(",")[0], "")
