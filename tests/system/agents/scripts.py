"""What the scripted model does about a prompt. A script is a generator: it yields a call and is sent the
answer, or says something and so ends its turn.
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
    """Call a tool by the last part of its name: `claim` for `mcp__tessera__claim`."""

    tool: str
    arguments: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class Say:
    """Say something; the turn ends."""

    text: str


@dataclass(frozen=True)
class Refuse:
    """Answer as a provider does that does not serve the request."""

    status: int
    error: Mapping[str, Any]


Step = Call | Say | Refuse
Steps = Generator[Step, str, None]
Script = Callable[[], Steps]


def say(text: str) -> Script:
    """Answer in words."""

    def script() -> Steps:
        yield Say(text)

    return script


def long_turn(end: threading.Event, text: str = "That took long.") -> Script:
    """Think until the event is set."""

    def script() -> Steps:
        if not end.wait(600):
            raise TimeoutError("nobody ended the long turn")
        yield Say(text)

    return script


def call(tool: str, **arguments: Any) -> Script:
    """Call one tool, then say what it answered."""

    def script() -> Steps:
        yield Say((yield Call(tool, arguments))[:300])

    return script


def work(queue: str) -> Script:
    """Claim and submit until nothing is left."""

    def script() -> Steps:
        while lease := document((yield Call("claim", {"queue": queue, "worker": "scripted"}))).get("lease"):
            once = f"{lease['task_id']}:{lease['fencing_token']}"
            yield Call("submit", {**_held(lease), "output": output_of(lease), "idempotency_key": once})
        yield Say("Nothing is left.")

    return script


def split(queue: str, briefs: list[Any]) -> Script:
    """Claim a task, split it into one for each brief, then work on all there is, the merged parent too."""

    def script() -> Steps:
        lease = document((yield Call("claim", {"queue": queue, "worker": "scripted"})))["lease"]
        children = [{"kind": "part", "brief": brief} for brief in briefs]
        yield Call("split", {**_held(lease), "children": children})
        yield from work(queue)()

    return script


def park(queue: str, question: str) -> Script:
    """Claim a task and leave it with a question."""

    def script() -> Steps:
        lease = document((yield Call("claim", {"queue": queue, "worker": "scripted"})))["lease"]
        yield Say((yield Call("park", {**_held(lease), "reason": question}))[:300])

    return script


def output_of(lease: Mapping[str, Any]) -> dict[str, Any]:
    """What `work` submits: all that the lease told it."""
    return {
        "brief": lease["brief"],
        "parts": [part["output"] for part in lease["children"]],
        "answers": [asked["answer"] for asked in lease.get("questions", ())],
    }


def document(answer: str) -> dict[str, Any]:
    """The first JSON object in a tool's answer, which a program may have put into words of its own."""
    for start in re.finditer(r"\{", answer):
        try:
            found, _ = json.JSONDecoder().raw_decode(answer[start.start() :])
        except ValueError:
            continue
        return found
    raise ValueError(f"no JSON object in the answer: {answer[:500]}")


def _held(lease: Mapping[str, Any]) -> dict[str, Any]:
    return {"task_id": lease["task_id"], "fencing_token": lease["fencing_token"]}
