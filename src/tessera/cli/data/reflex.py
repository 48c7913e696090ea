"""The `tessera reflex` commands, which save and look up advice on what to do in a situation."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options
from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.names import REFLEXES

if TYPE_CHECKING:
    from tessera.library import Tessera


@click.group()
def reflex() -> None:
    """Save and look up reflexes (advice for known situations).

    A reflex pairs a description of a situation with a JSON document that says what to do. Agents look up
    reflexes to reuse earlier solutions. Tessera never runs a reflex itself.

    \b
    Example:
      tessera reflex learn rotate-keys "rotate the signing keys" '{"run": "make rotate"}'
      tessera reflex match "how do I rotate keys"
    """


@reflex.command()
@click.argument("key")
@click.argument("trigger")
@click.argument("step", type=options.Document())
@options.expected_version("reflex")
@options.prints
@options.makes_store
def learn(store: Tessera, emit: Any, key: str, trigger: str, step: Any, expected_version: int | None) -> None:
    """Save a procedure for agents to reuse in a given situation.

    KEY is a name for the procedure. TRIGGER describes the situation in words, and is what `tessera reflex
    match` searches. STEP says what to do, as JSON, @FILE, or - for standard input.

    \b
    Example:
      tessera reflex learn rotate-keys "rotate the signing keys" '{"run": "make rotate"}'
    """
    from tessera.data.recall.terms import parse

    if not parse(trigger):
        raise InvalidRequest("TRIGGER: describe the situation in words, such as 'the build is failing'")
    emit(store.put_record(REFLEXES, key, {"trigger": trigger, "step": step}, expected_version))


@reflex.command()
@click.argument("query")
@click.option(
    "--limit",
    type=int,
    default=10,
    show_default=True,
    help="Maximum number of reflexes, and of failed tasks (up to 100).",
)
@options.prints
@options.takes_store
def match(store: Tessera, emit: Any, query: str, limit: int) -> None:
    """Find saved procedures and failed tasks that match a query.

    QUERY describes your situation in words. The procedures are those saved with `tessera reflex learn`.
    Failed tasks are listed as a warning that similar work has failed before.

    \b
    Example:
      tessera reflex match "rotate keys"
    """
    from tessera.cli.data.recall_views import DatedMatches

    def date_of(place: str, key: str) -> str:
        try:
            return store.noun(f"{place}/{key}", home="store").created_at[:10]
        except NotFound:  # retention has just removed it
            return ""

    response = store.match_reflex(query, limit=limit)
    emit(DatedMatches(response, date_of), response)
