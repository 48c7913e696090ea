"""Bring news to an agent: in a new prompt (a *wake*), within its turn, or with its next tool result.

A `Notice` describes a state, such as unread mail. It is derived again on every poll, so a restart loses none.
The `Holder` is the agent's conversation.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.mcp.declarations import Result
from tessera.team.joined.conversation import Holder
from tessera.team.joined.programs.agent import Activity

IN_TURN: Final[frozenset[Activity]] = frozenset({"busy", "blocked"})
BETWEEN_TURNS: Final[frozenset[Activity]] = frozenset({"idle", "background", "unknown"})
REMINDER_SECONDS: Final = 120  # doubles each time


class Notice(NamedTuple):
    """Something that an agent should know."""

    key: str  # changes when there is more to know
    text: str
    prompts_when: Collection[Activity]  # otherwise it waits for a tool result
    reminders: int = 0  # how often to repeat the prompt while the notice holds
    prompt: str = ""  # a fuller text for the prompt
    on_sent: Callable[[str], None] = lambda key: None  # gets the key of each prompt


class _Sent(NamedTuple):
    wake_key: str = ""
    wakes: int = 0  # 0 after a prompt within a turn, which the agent may overlook
    repeat_at_us: int = 0


class Announcer:
    """Prompts one agent for notices. `announce` and `prompt` block, and only one may run at a time."""

    def __init__(self, holder: Holder, runtime: Runtime) -> None:
        self._holder = holder
        self._runtime = runtime
        self._sent: dict[str, _Sent] = {}  # by the notice's key
        self._key_prefix = runtime.new_id("notice")

    def announce(self, notices: Sequence[Notice]) -> None:
        """Prompt the agent for these notices, and withdraw the prompts of all others."""
        for key in self._sent.keys() - {each.key for each in notices}:
            self._holder.withdraw(self._sent.pop(key).wake_key)
            self._key_prefix = self._runtime.new_id("notice")  # the same notice may arise again
        for notice in notices:
            self.prompt(notice)

    def prompt(self, notice: Notice) -> bool:
        """Send a prompt for a notice if one is due and suits the agent's activity. Return True if sent."""
        earlier = self._sent.get(notice.key, _Sent())
        now_us = self._runtime.elapsed_us()
        if earlier.wakes > notice.reminders or now_us < earlier.repeat_at_us:
            return False
        activity = self._holder.activity(self._holder.conversation())
        is_in_turn = activity in IN_TURN
        if activity not in notice.prompts_when or (is_in_turn and earlier.wake_key):
            return False
        if earlier.wake_key:
            self._holder.withdraw(earlier.wake_key)
        wakes = earlier.wakes if is_in_turn else earlier.wakes + 1
        wake_key = f"{self._key_prefix}:{hash(notice.key)}:{wakes}"  # the same after a lost response
        send = self._holder.interrupt if is_in_turn else self._holder.wake
        if is_sent := send(wake_key, notice.prompt or notice.text):
            notice.on_sent(wake_key)
            seconds = REMINDER_SECONDS << (wakes - 1) if wakes else 0
            self._sent[notice.key] = _Sent(wake_key, wakes, now_us + seconds * SECOND_US)
        return is_sent

    def has_prompted(self, notice: Notice) -> bool:
        """Return True if the agent has been sent a prompt for a notice."""
        return notice.key in self._sent


def reaches_model(tool: str, result: Result) -> bool:
    """Return True if every client shows what `attach` adds. Some drop the text beside structured content."""
    return result.structured is msgspec.UNSET or _has_notes(tool, result)


def attach(tool: str, result: Result, texts: Sequence[str]) -> Result:
    """Add texts to a tool's result without adding a field, which its output schema would lack."""
    if not texts:
        return result
    if not _has_notes(tool, result):
        text = bytes(result.structured).decode() if result.text is None else result.text  # for opencode
        return replace(result, text=text, further_text="\n".join(filter(None, [result.further_text, *texts])))
    if tool == "heartbeat":
        return replace(result, structured=_with_notes(result.structured, texts))
    return replace(
        result, structured=_raw({"lease": _with_notes(_fields(result.structured)["lease"], texts)})
    )


def _has_notes(tool: str, result: Result) -> bool:
    """Return True if a tool's structured result has a place for notes: a heartbeat or a lease."""
    if result.text is not None:
        return False
    return tool == "heartbeat" or (tool == "claim" and _fields(result.structured).keys() == {"lease"})


def _fields(document: msgspec.Raw) -> dict[str, msgspec.Raw]:
    return msgspec.json.decode(document, type=dict[str, msgspec.Raw])


def _with_notes(document: msgspec.Raw, texts: Sequence[str]) -> msgspec.Raw:
    fields = _fields(document)
    notes = msgspec.json.decode(fields.get("notes", b"[]"))
    return _raw(fields | {"notes": [*notes, *texts]})


def _raw(value: object) -> msgspec.Raw:
    return msgspec.Raw(msgspec.json.encode(value))
