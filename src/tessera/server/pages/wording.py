"""User-friendly wording for the web UI, such as "failed" for the task state `dead`.

Only displayed text is reworded. URLs and form values still use the API's terms.
"""

from __future__ import annotations

import re
from typing import Final

from tessera.core.states import state_word
from tessera.core.text_tasks import DEFAULT_KIND

_STATE_NAMES: Final = {"working": "running", "parked": "needs you"}
_JSON_TOKEN: Final = re.compile(r'"((?:[^"\\]|\\.)*)"?|[{}]|[:,] ?')


def state_name(state: str) -> str:
    """Return the web UI's label for a task's state or board stage, such as "failed" for `dead`."""
    return _STATE_NAMES.get(state, state_word(state).replace("-", " "))


def yes_or_no(document: str) -> str:
    """Return "Yes" or "No" for a JSON boolean, and any other document unchanged."""
    return {"true": "Yes", "false": "No"}.get(document, document)


def readable_title(title: str) -> str:
    """Rewrite a title that is the beginning of a JSON object, so that `{"page":3}` becomes `page: 3`."""

    def rewrite(token: re.Match[str]) -> str:
        if token[1] is not None:
            return token[1]
        return "" if token[0] in "{}" else f"{token[0][0]} "

    return _JSON_TOKEN.sub(rewrite, title) if title.startswith('{"') else title


def kind_hint(kind: str, title: str, queue: str) -> str:
    """Return a task's kind, or an empty string if it adds nothing to its title and queue."""
    first_word = title.partition(" ")[0].removesuffix(":")
    return "" if kind.casefold() in (DEFAULT_KIND, queue.casefold(), first_word.casefold()) else kind
