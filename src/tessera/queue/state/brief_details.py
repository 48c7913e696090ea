"""Split the input (`brief`) of a task in a workspace into a title, a text and structured data.

A workspace is one tenant's private set of queues. The input of its tasks is a JSON object, with one field for
each of the three parts.
"""

from __future__ import annotations

import msgspec

from tessera.core.errors import InvalidRequest
from tessera.core.limits import DETAIL_CHARS_MAX
from tessera.queue.models import Details


def parse_details(brief: str, place: str) -> Details:
    """Parse the JSON text `brief` into a task's title, description and structured data.

    An example: `{"title": "Letter", "brief": "Write a letter", "input": {"to": "Ann"}}`. The `input` field is
    optional.

    Raises:
        InvalidRequest: The JSON has another form. The message starts with `place`, the task's location in
            the request, and never quotes the JSON.
    """
    try:
        return msgspec.json.decode(brief, type=Details)
    except msgspec.MsgspecError as error:
        detail = f"{place}.brief: a workspace task accepts only title (string), brief (string) and input"
        raise InvalidRequest(detail[:DETAIL_CHARS_MAX]) from error


def stored_details(brief: str) -> Details:
    """Parse a task's stored input into a title, a description and structured data.

    A corrupt input is loaded from the database as the text `null`. All three parts are then empty.
    """
    return Details(title="", brief="") if brief == "null" else msgspec.json.decode(brief, type=Details)
