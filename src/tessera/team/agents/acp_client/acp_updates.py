"""Turn an Agent Client Protocol (ACP) conversation into a task's transcript and progress messages."""

from __future__ import annotations

import difflib
import re
from dataclasses import dataclass, field
from pathlib import PurePath
from typing import Any, Final

from tessera.queue.transcripts.models import EntryKind
from tessera.repository.permissions.rules import Request
from tessera.repository.permissions.tool_calls import ToolCall
from tessera.repository.transcript import tool_calls
from tessera.repository.transcript.recording import Recorder, Stream

# Makes the adapters of Claude Code and Codex report each command's output and exit code.
CAPABILITIES: Final = {"terminal_output_delta": True}
DIFF_CHARS_MAX: Final = 50_000  # comparing larger files would take too long
_TEXT_KINDS: Final[dict[str, EntryKind]] = {
    "agent_message_chunk": "message",
    "agent_thought_chunk": "thought",
}
_FENCED: Final = re.compile(r"(`{3,})\w*\n(.*)\n\1\s*", re.DOTALL)
_VERBS: Final = {"read": "reading", "edit": "editing", "delete": "deleting", "move": "moving"}
# A program and its subcommands, after any `cd` and variables.
_PROGRAM: Final = re.compile(
    r"\s*(?:cd \S+ *(?:&&|;)\s*|\w+=\S* +)*(?:\S*/)?([\w.+-]+(?: [a-z][\w:-]*(?!\S)){0,2})"
)


@dataclass
class _Call:
    """The state of an agent's tool call while it is still running."""

    known: ToolCall = field(default_factory=ToolCall)
    is_recorded: bool = False
    label: str = ""
    diffs: list[Any] = field(default_factory=list)
    output: Stream | None = None
    exit_code: int | None = None


class AcpTranscript:
    """Converts an agent session's messages and tool calls into transcript entries."""

    def __init__(self, recorder: Recorder) -> None:
        self._recorder = recorder
        self._calls: dict[str, _Call] = {}
        self._text: Stream | None = None
        self._text_key: tuple[str, str | None] | None = None
        self.directory = ""

    def prompt(self, text: str) -> None:
        """Record a prompt."""
        self.end_text()
        self._recorder.add("prompt", text)

    def update(self, update: Any) -> None:
        """Record a `session/update` notification."""
        kind = update.session_update
        if kind in _TEXT_KINDS:
            if self._text is None or self._text_key != (kind, update.message_id):
                self.end_text()
                self._text = self._recorder.stream(_TEXT_KINDS[kind])
                self._text_key = (kind, update.message_id)
            self._text.write(getattr(update.content, "text", None) or "")
        elif kind in ("tool_call", "tool_call_update"):
            self._update_call(update)

    def request(self, tool_call: Any) -> None:
        """Record the tool call for which the agent is asking permission."""
        self._record_call(self._merged(tool_call))

    def decision(self, tool_call: Any, decision: str) -> None:
        """Record the response to a permission request."""
        call = self._calls.get(tool_call.tool_call_id, _Call())
        self._recorder.add("permission", decision, call.label)

    def end_text(self) -> None:
        """End the agent's current message in the transcript, flushing any buffered text."""
        if self._text is not None:
            self._text.close()
            self._text = None

    def close(self) -> None:
        """Flush the agent's current message and any unfinished tool calls to the transcript."""
        self.end_text()
        for call in self._calls.values():
            self._record_call(call)
            if call.output is not None:
                call.output.close()
        self._calls.clear()

    def _merged(self, update: Any) -> _Call:
        call = self._calls.setdefault(update.tool_call_id, _Call())
        call.known.merge(update)
        call.diffs = [part for part in update.content or () if part.type == "diff"] or call.diffs
        return call

    def _update_call(self, update: Any) -> None:
        is_known = update.tool_call_id in self._calls
        has_ended = update.status in ("completed", "failed")
        if not (is_known or has_ended or update.session_update == "tool_call"):
            return  # some programs add details after a call has ended
        call = self._merged(update)
        meta = update.field_meta or {}
        is_running = update.status == "in_progress" and bool(call.known.raw_input)
        if has_ended or is_running or "command" in call.known.raw_input:
            self._record_call(call)
        match meta:
            case {"terminal_output_delta": {"data": str(data)}} | {"terminal_output": {"data": str(data)}}:
                self._record_call(call)
                call.output = call.output or self._recorder.stream("output", call.label)
                call.output.write(data)
        for source in (update.raw_output, meta.get("terminal_exit")):
            match source:
                case {"exit_code": int(code)} | {"metadata": {"exit": int(code)}}:
                    call.exit_code = code
        if has_ended:
            self._end_call(self._calls.pop(update.tool_call_id), update)

    def _record_call(self, call: _Call) -> None:
        """Add a tool call to the transcript, unless it was already added.

        Agent programs send a call's arguments in pieces, so call this only once they are complete.
        """
        if call.is_recorded:
            return
        self.end_text()
        known = call.known
        call.is_recorded = True
        try:
            request = known.request(self.directory)
        except (OSError, ValueError, RuntimeError):  # a path that cannot be resolved
            request = Request("other", known.title)
        if request.kind == "execute":
            call.label = request.what
            self._recorder.add("command", request.what)
            return
        call.label = request.what if request.what.startswith("mcp__") else known.title or request.what
        if call.diffs:
            text = "\n".join([call.label, *map(self._diff, call.diffs)])
        else:
            text = tool_calls.describe_tool_call(
                call.label, known.raw_input.get("arguments", known.raw_input)
            )
        self._recorder.add("tool", text)

    def _end_call(self, call: _Call, update: Any) -> None:
        if call.output is not None:
            call.output.close()
        elif text := _result(update):
            self._recorder.add("output", text, call.label)
        if call.exit_code is not None:
            self._recorder.add_exit(call.exit_code, call.label)
        elif update.status == "failed":
            self._recorder.add_exit(None, call.label, "failed")

    def _diff(self, part: Any) -> str:
        old = part.old_text or ""
        new = part.new_text
        path = part.path.removeprefix(f"{self.directory}/")
        if len(old) + len(new) > DIFF_CHARS_MAX:
            return f"+++ {path}\n{new}"
        old, new = map(self._recorder.redact, (old, new))  # a diff can show a part of a private key
        lines = difflib.unified_diff(old.splitlines(), new.splitlines(), path, path, n=2, lineterm="")
        return "\n".join(list(lines)[1:])


def _result(update: Any) -> str:
    """Return the result text from a tool call's final `update`, without a surrounding Markdown fence."""
    texts = [getattr(part.content, "text", "") for part in update.content or () if part.type == "content"]
    text = "\n".join(fenced[2] if (fenced := _FENCED.fullmatch(text)) else text for text in texts)
    match update.raw_output:
        case {"exit_code": _}:
            return text
    return text or tool_calls.text_of(update.raw_output)


def activity_of(call: ToolCall) -> str:
    """Return a phrase such as "running npm test". The transcript has the whole command."""
    if call.name.startswith("mcp__"):
        return f"using the tool {call.name.rpartition('__')[2]}"
    if call.kind == "execute":
        description = call.raw_input.get("description")
        if isinstance(description, str) and description.strip():
            return " ".join(description.split())
        program = _PROGRAM.match(call.command or call.title)
        return f"running {program[1] if program else 'a command'}"
    if call.kind in _VERBS and (paths := [*call.locations, *(path for path, _ in call.diffs)]):
        return f"{_VERBS[call.kind]} {PurePath(paths[0]).name}"
    return "searching" if call.kind == "search" else call.title
