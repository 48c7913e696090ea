"""Generate the reference of states and their transitions."""

from __future__ import annotations

from generators.writing import NOTE, table
from tessera.core import states
from tessera.core.names import EVENT_TYPES
from tessera.wake import delay_reasons
from tessera.wake import states as wakes


def page() -> str:
    """Return the page."""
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
            "A suspended durable task can also be `ready`, with the reason `timer` (it sleeps), `messages`,",
            "`budget` or `limit:RESOURCE` (a step waits for that limit).",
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
            "`committed`. See [message files](mail.md#message-files).",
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
