"""Generate the reference pages, the async client, the public models, typed arguments and MCP tool lists.

Run it with `make docs` or `python -m docs.generate`. A test fails if a generated file is out of date.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import get_args

from docs import (
    asynchronous,
    cli_page,
    http_page,
    public_models,
    python_api,
    settings_pages,
    typed_arguments,
    verb_pages,
)
from docs.writing import NOTE, table
from tessera.core import errors, states
from tessera.core.names import EVENT_TYPES
from tessera.mcp import tool_server
from tessera.messages.errors import KINDS as MAIL_ERRORS
from tessera.wake import delay_reasons
from tessera.wake import states as wakes

REFERENCE = Path(__file__).parent / "reference"


def pages() -> dict[Path, str]:
    """Return the content of every generated file, by path."""
    return {
        REFERENCE / "states.md": _states(),
        REFERENCE / "errors.md": _errors(),
        REFERENCE / "verbs.md": verb_pages.verbs(),
        REFERENCE / "answers.md": verb_pages.answers(),
        REFERENCE / "python.md": python_api.page(),
        REFERENCE / "cli.md": cli_page.page(),
        REFERENCE / "http.md": http_page.page(),
        REFERENCE / "swarm-toml.md": settings_pages.swarm_toml(),
        REFERENCE / "environment.md": settings_pages.environment_variables(),
        asynchronous.HOME: asynchronous.source(),
        public_models.HOME: public_models.source(),
        typed_arguments.HOME: typed_arguments.source(),
        **{tool_server.list_file(form): tool_server.tool_list(form) for form in get_args(tool_server.Form)},
    }


def _states() -> str:
    return _task_states() + _publication_states() + _wake_states()


def _task_states() -> str:
    rows = [
        (_state(before), _state(after), ", ".join(f"`{event}`" for event in sorted(events)))
        for (before, after), events in states.TASK.items()
    ]
    arrows = [
        f"  {'[*]' if before is states.NEW else states.STATES[before]} --> {states.STATES[after]}: "
        + ", ".join(sorted(events))
        for (before, after), events in states.TASK.items()
    ]
    ends = [f"  {states.STATES[state]} --> [*]" for state in sorted(states.ENDED)]
    return "\n".join(
        [
            "# States",
            NOTE,
            "The states of tasks, messages and wakes, and the transitions between them.",
            "",
            "## Tasks",
            "",
            "Every state transition of a task, and the events that it writes to the event log. A waiting",
            f"task also has a `wait_reason`: {', '.join(f'`{reason}`' for reason in states.WAIT_REASONS)}.",
            "A durable task that waits only for `messages` or for its `budget` is ready, with that reason.",
            "The database stores states as numbers, in this order from 0: "
            f"{', '.join(f'`{name}`' for name in states.STATES)}.",
            "",
            "```mermaid",
            "stateDiagram-v2",
            *arrows,
            *ends,
            "```",
            "",
            table(("From", "To", "Event"), rows),
            "",
            "The database stores event types as numbers, in this order from 0:",
            ", ".join(f"`{event}`" for event in EVENT_TYPES) + ".",
            "",
        ]
    )


def _wake_states() -> str:
    """Return the sections on wake deliveries and endpoints."""
    parts = [""]
    for title, moves in (("Wake deliveries", wakes.DELIVERY), ("Wake endpoints", wakes.ENDPOINT)):
        rows = [
            (f"`{before}`" if before else "(new)", f"`{after}`", _event_list(events))
            for (before, after), events in moves.items()
        ]
        parts += [f"## {title}", "", table(("From", "To", "Event"), rows), ""]
    return "\n".join(parts + _wake_reasons())


def _wake_reasons() -> list[str]:
    """Return the section that explains each reason for a delayed wake."""
    rows = [(f"`{reason}`", sentence) for reason, sentence in delay_reasons.SENTENCES.items()]
    return [
        "## Why a wake waits",
        "",
        "`tessera wake send --wait`, `show` and `history` print the reason and its explanation. In JSON, the",
        "reason is in `deferred_reason` while a wake waits, and in `last_failure_reason` after a failed",
        "attempt. Any system error message follows after a colon. Only an endpoint's first wake has a",
        "reason, because the others are queued behind it.",
        "",
        table(("Reason", "Meaning"), rows),
        "",
    ]


def _event_list(events: frozenset[str]) -> str:
    return ", ".join(f"`{event}`" for event in sorted(events))


def _publication_states() -> str:
    rows = [
        ("(new)" if before is states.NEW else f"`{before}`", f"`{after}`", f"`{point}`")
        for (before, after), point in states.PUBLICATION.items()
    ]
    arrows = [
        f"  {'[*]' if before is states.NEW else before} --> {after}: {point}"
        for (before, after), point in states.PUBLICATION.items()
    ]
    return "\n".join(
        [
            "",
            "## A message's publication",
            "",
            "The on-disk states of a message that is being sent, and the crash point that tests use after",
            "each step. After a crash, the next sender repeats all steps and skips those that are done. A",
            "message is not delivered again once it is `recorded`, and is cleaned up only once it is",
            "`committed`. See [message files](../guides/message-files.md).",
            "",
            "```mermaid",
            "stateDiagram-v2",
            *arrows,
            f"  {states.PUBLISHED} --> [*]",
            "  abandoned --> [*]",
            "```",
            "",
            table(("From", "To", "Crash point"), rows),
            "",
        ]
    )


def _state(state: int | None) -> str:
    return "(new)" if state is None else f"`{states.STATES[state]}`"


def _errors() -> str:
    return "\n".join(
        [
            "# Errors",
            NOTE,
            "Every error has one of these codes. In Python, it is a `tessera.TesseraError` with `.code`,",
            "`.status` (the HTTP status), `.detail` and `.definite`; `.problem()` returns the RFC 9457",
            "problem document. The CLI prints the code on stderr and exits with status 1. *Definite* means",
            "that the request certainly changed nothing, so it is safe to retry. One code can have several",
            "HTTP statuses, so programs should check the code.",
            "",
            "The detail names the invalid field and what is expected, and never repeats the field's value.",
            "For an unknown field, it suggests the closest name (`unknown field 'queu': did you mean",
            "'queue'?`) or lists the valid fields. For a missing field, it also lists the valid fields.",
            "",
            _error_table(errors.KINDS),
            "",
            "## Message errors",
            "",
            "`tessera message` and `tessera.messages` can also raise these errors.",
            "",
            _error_table(MAIL_ERRORS),
            "",
        ]
    )


def _error_table(kinds: Iterable[type[errors.TesseraError]]) -> str:
    rows = [
        (
            f"`{kind.code}`",
            str(kind.status),
            "yes" if kind.definite else "not always" if kind.code == "unavailable" else "no",
            (inspect.getdoc(kind) or "").partition("\n")[0],
        )
        for kind in kinds
    ]
    return table(("Code", "Status", "Definite", "When"), rows)


if __name__ == "__main__":
    for path, text in pages().items():
        path.write_text(text, encoding="utf-8")
        sys.stdout.write(f"{path.name}\n")
