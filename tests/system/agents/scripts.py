"""Scripts for the scripted model.

A script is a generator. It yields a `Call` and receives the tool's result, or yields `Say` to end its turn.
"""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Callable, Generator, Mapping
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True)
class Call:
    """A tool call, by the last part of the tool's name: `claim` for `mcp__tessera__claim`.

    The model makes the calls in `preceded_by` in the same response. Only Claude Code and Codex's default
    model support that.
    """

    tool: str
    arguments: Mapping[str, Any] = field(default_factory=dict)
    preceded_by: tuple[Call, ...] = ()


@dataclass(frozen=True)
class Say:
    """A text reply, which ends the turn."""

    text: str


@dataclass(frozen=True)
class Refuse:
    """An error response from the model provider.

    With status 0, the connection is dropped instead. With 200, the error interrupts a streamed response.
    """

    status: int
    error: Mapping[str, Any]
    headers: tuple[tuple[str, str], ...] = ()


Step = Call | Say | Refuse
Steps = Generator[Step, str, None]
Script = Callable[[], Steps]


def say(text: str) -> Script:
    """Return a script that replies with `text`."""

    def script() -> Steps:
        yield Say(text)

    return script


def report(outcome: str, message: str) -> Steps:
    """Report the outcome of a team's task, and end the turn."""
    yield Call("report", {"outcome": outcome, "message": message})
    yield Say(message)


def long_turn(end: threading.Event, text: str = "That took long.") -> Script:
    """Return a script that blocks until `end` is set and then replies."""

    def script() -> Steps:
        if not end.wait(600):
            raise TimeoutError("the test did not end the long turn")
        yield Say(text)

    return script


def call(tool: str, **arguments: Any) -> Script:
    """Return a script that calls one tool and replies with its result."""

    def script() -> Steps:
        yield Say((yield Call(tool, arguments))[:300])

    return script


def work(queue: str) -> Script:
    """Return a script that claims and submits tasks until the queue is empty."""

    def script() -> Steps:
        while lease := document((yield Call("claim", {"queue": queue, "worker": "scripted"}))).get("lease"):
            key = f"{lease['task_id']}:{lease['fencing_token']}"
            yield Call("submit", {**_lease_fields(lease), "output": output_of(lease), "idempotency_key": key})
        yield Say("Nothing is left.")

    return script


def split(queue: str, briefs: list[Any]) -> Script:
    """Return a script that splits a task into one child per brief, then completes the children and the
    parent.
    """

    def script() -> Steps:
        lease = document((yield Call("claim", {"queue": queue, "worker": "scripted"})))["lease"]
        children = [{"kind": "part", "brief": brief} for brief in briefs]
        yield Call("split", {**_lease_fields(lease), "children": children})
        yield from work(queue)()

    return script


def park(queue: str, question: str) -> Script:
    """Return a script that claims a task and parks it with a question."""

    def script() -> Steps:
        lease = document((yield Call("claim", {"queue": queue, "worker": "scripted"})))["lease"]
        yield Say((yield Call("park", {**_lease_fields(lease), "reason": question}))[:300])

    return script


def output_of(lease: Mapping[str, Any]) -> dict[str, Any]:
    """Return the output that `work` submits: the lease's brief, child outputs and answers."""
    return {
        "brief": lease["brief"],
        "parts": [part["output"] for part in lease["children"]],
        "answers": [question["answer"] for question in lease.get("questions", ())],
    }


def document(result: str) -> dict[str, Any]:
    """Return the first JSON object in a tool result, which the program may have wrapped in other text."""
    for start in re.finditer(r"\{", result):
        try:
            found, _ = json.JSONDecoder().raw_decode(result[start.start() :])
        except ValueError:
            continue
        return found
    raise ValueError(f"no JSON object in the answer: {result[:500]}")


def _lease_fields(lease: Mapping[str, Any]) -> dict[str, Any]:
    return {"task_id": lease["task_id"], "fencing_token": lease["fencing_token"]}
