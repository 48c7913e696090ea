"""Split the input (`brief`) of a task in a workspace into a title, a text and structured data.

A workspace is a tenant whose queues only its own API keys can see. The input of its tasks is an ordinary JSON
object, with one field for each of the three parts.
"""

from __future__ import annotations

import msgspec

from tessera.core.errors import InvalidRequest
from tessera.core.limits import DETAIL_CHARS_MAX
from tessera.queue.models import Details


def of_brief(brief: str, place: str) -> Details:
    """Parse a task's input into a title, a description and structured data.

    `brief` must be JSON of the form `{"title": ..., "brief": ..., "input": ...}`, where `input` is optional.
    Otherwise raise `InvalidRequest`. The error message names `place`, the task's location in the request, and
    never quotes the input.
    """
    try:
        return msgspec.json.decode(brief, type=Details)
    except msgspec.MsgspecError as error:
        detail = f"{place}.brief: a workspace task accepts only title (string), brief (string) and input"
        raise InvalidRequest(detail[:DETAIL_CHARS_MAX]) from error


def of_stored_brief(brief: str) -> Details:
    """Parse a task's stored input into a title, a description and structured data.

    The text `null`, which stands in for a corrupt input, gives three empty parts.
    """
    return Details(title="", brief="") if brief == "null" else msgspec.json.decode(brief, type=Details)
