"""Split the input (`brief`) of a task in a workspace into a title, a text and structured data.

A workspace is a tenant whose queues only its own API keys can see. The three parts are stored as one JSON
object, so they are stored, verified and delivered like any other task's input.
"""

from __future__ import annotations

import msgspec

from tessera.core.errors import InvalidRequest
from tessera.core.limits import DETAIL_CHARS_MAX
from tessera.queue.models import Details


def of_brief(brief: str, place: str) -> Details:
    """Parse the JSON text `brief` into a title, a description and structured data.

    Tasks in a workspace (a tenant with private queues) must have the form `{"title": ..., "brief": ...,
    "input": ...}`, where `input` is optional. Raise `InvalidRequest` for any other form. The error message
    names `place` and never quotes the text.
    """
    try:
        return msgspec.json.decode(brief, type=Details)
    except msgspec.MsgspecError as error:
        detail = f"{place}.brief: a workspace task accepts only title (string), brief (string) and input"
        raise InvalidRequest(detail[:DETAIL_CHARS_MAX]) from error


def of_stored_brief(brief: str) -> Details:
    """Parse a task's stored JSON into a title, a description and structured data.

    Pass `"null"` if the stored JSON is corrupt. All three parts are then empty.
    """
    return Details(title="", brief="") if brief == "null" else msgspec.json.decode(brief, type=Details)
