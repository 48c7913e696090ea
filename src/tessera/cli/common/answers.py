"""Answers on the command line: JSON, or a bare word that the question's schema lists."""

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


@dataclass(frozen=True)
class _Word:
    """An argument that is not JSON, with the error to raise unless the schema lists it."""

    text: str
    error: click.BadParameter


class _Answer(options.Document):
    """A JSON document, or a word that `resolve` must check."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Parse the document, and defer the error if it may be a bare word."""
        try:
            return super().convert(value, param, ctx)
        except click.BadParameter as error:
            if not value[:1].isalpha():
                raise
            return _Word(value, error)


ANSWER: Final = _Answer()


def resolve(answer: Any, questions: Callable[[], Iterable[Question]]) -> Any:
    """Return the value of an `ANSWER` argument. A bare word must be in the `enum` of one of `questions`."""
    if not isinstance(answer, _Word):
        return answer
    with suppress(TesseraError):
        for question in questions():
            schema = question.answer_schema
            if isinstance(schema, dict) and answer.text in schema.get("enum", ()):
                return answer.text
    raise answer.error
