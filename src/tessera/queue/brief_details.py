"""Parse the brief of a workspace task into its title, text and input.

All three are stored together as one JSON brief. One hash therefore protects all three, and the same code
delivers them to workers.
"""

from __future__ import annotations

import msgspec

from tessera.core.errors import InvalidRequest
from tessera.core.limits import DETAIL_CHARS_MAX
from tessera.queue.models import Details


def of_brief(brief: str, place: str) -> Details:
    """Parse the brief of a workspace task.

    Raise `InvalidRequest` if the brief is invalid. The error message names `place` and never quotes the
    brief.
    """
    try:
        return msgspec.json.decode(brief, type=Details)
    except msgspec.MsgspecError as error:
        detail = f"{place}.brief: a workspace task accepts only title (string), brief (string) and input"
        raise InvalidRequest(detail[:DETAIL_CHARS_MAX]) from error


def of_stored_brief(brief: str) -> Details:
    """Parse a stored workspace brief. Return empty details if the brief is corrupt (`null`)."""
    return Details(title="", brief="") if brief == "null" else msgspec.json.decode(brief, type=Details)
