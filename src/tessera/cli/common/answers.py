"""Parse the answer to a question from a command-line argument.

An answer is JSON. Free text and fixed choices may also be typed without JSON's quotes:
`allow` instead of `'"allow"'`. A yes-or-no question also takes those words.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common import options
from tessera.core.errors import TesseraError

if TYPE_CHECKING:
    from tessera.queue.models import Question

_BOOLEANS: Final = {
    **dict.fromkeys(("true", "yes", "y", "approve"), True),
    **dict.fromkeys(("false", "no", "n", "reject"), False),
}


@dataclass(frozen=True)
class _Word:
    """An answer that was typed as an unquoted word, such as `allow`, and so is not valid JSON.

    `error` is the JSON parse error. It is raised later if the question does not accept the text.
    """

    text: str
    error: click.BadParameter


class _Answer(options.Document):
    """The click parameter type for the answer to a question: JSON, or an unquoted word."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Parse `value` as JSON, or keep it as a `_Word` if it is unquoted text such as `allow`.

        Invalid JSON that starts like a document or names a file raises `BadParameter`.
        """
        try:
            return super().convert(value, param, ctx)
        except click.BadParameter as error:
            if value in ("", "-") or value.lstrip().startswith(("{", "[", '"', "@")):
                raise
            return _Word(value, error)


ANSWER: Final = _Answer()


def text_or_json(value: Any) -> Any:
    """Return the JSON value of an `ANSWER` argument, in which any unquoted text is a string."""
    return value.text if isinstance(value, _Word) else value


def resolve(answer: Any, questions: Callable[[], Iterable[Question]]) -> Any:
    """Return the JSON value of an answer that was given on the command line.

    Unquoted text becomes a string if one of `questions` takes free text, or offers that text as a choice (in
    the `enum` of its answer schema). Yes and no become booleans for a question that takes one. Any other
    unquoted text raises `BadParameter`.
    """
    if not isinstance(answer, _Word):
        return answer
    choices: list[Any] = []
    with suppress(TesseraError):
        for question in questions():
            schema = question.answer_schema if isinstance(question.answer_schema, dict) else {}
            if answer.text in schema.get("enum", [answer.text]) and "string" in schema.get("type", "string"):
                return answer.text
            booleans = [True, False] if schema.get("type") == "boolean" else []
            if booleans and answer.text.lower() in _BOOLEANS:
                return _BOOLEANS[answer.text.lower()]
            choices += schema.get("enum", booleans)
    if choices:
        from tessera.core.canonical_json import json_text  # imported lazily, for the start-up of commands
        from tessera.core.text.safe_text import visible

        listed = ", ".join(map(json_text, choices))
        raise click.BadParameter(visible(f"expected one of {listed}"), param=answer.error.param)
    raise answer.error
