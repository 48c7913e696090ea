"""Connect to a running agent program, to read its activity and send it prompts.

This code connects to sockets that are named in the agent program's files, and an agent can forge those files.
So if the agent is sandboxed, this code must run in the same sandbox (see `relay.py`).
"""

from __future__ import annotations

import asyncio
import json
import os
import re
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from tessera.agent_programs.record import table
from tessera.core.account_errors import code_of
from tessera.queue.state.stored_jobs import TOKENS
from tessera.queue.transcripts.models import EntryKind
from tessera.repository.transcript import text_of
from tessera.team.agents.live.activity import Activity, ActivityReader, Events, JsonLinesTail, Screen
from tessera.wake import states
from tessera.wake.sessions import claude, codex, opencode, running_programs
from tessera.wake.sessions.live_sessions import PROGRAMS
from tessera.wake.sessions.session import Session, Status

STATUS_LINE: Final = "status-line.json"
_CLAUDE_EXIT_CODE: Final = re.compile(r"Exit code (\d{1,3})\b\n?")
_CODEX_PROMPT_TITLE: Final = "Action Required"
_CODEX_COMMAND_HEADER: Final = re.compile(r"(?:Chunk ID|Exit code|Wall time):.*?\nOutput:\n?", re.DOTALL)
_CODEX_EXIT_CODE: Final = re.compile(r"(?:exited with code|Exit code:) (-?\d{1,3})")
OPENCODE_RETRIES: Final = 2  # an error from the model is reported after this many retries
NO_CONVERSATION: Final = "it has no conversation"


class Inbox:
    """A connection to a running agent program, for reading its activity and sending it prompts."""

    def __init__(self, program: str, output: Path, ancestor: int) -> None:
        """Create a connection to the agent program named `program`, such as "claude".

        `output` is the directory where the program writes status files. Only an instance that descends from
        the process id `ancestor` is used, because the user may be running others.
        """
        self._program = PROGRAMS[program]
        self._reader = READERS[program](output)
        self._ancestor = ancestor
        self._activity = Activity()
        self._conversation: Session | None = None

    def poll(self, screen: Screen, search: bool) -> Activity:
        """Return the agent's activity in its current conversation.

        Pass `search=True` to check first whether the user has switched to a new conversation.
        """
        if search or self._conversation is None:
            self._conversation = self._find_conversation()
        if self._conversation is None:
            self._activity.status = "unknown"
            self._activity.conversation = ""
        else:
            self._activity.conversation = self._conversation.session_id
            self._reader.read(self._conversation, screen, self._activity)
        return self._activity

    def deliver(self, wake: str, message: str) -> str | None:
        """Send `message` to the agent as a wake-up prompt with the id `wake`.

        Return None on success, or the reason for the failure.
        """
        if self._conversation is None:
            return NO_CONVERSATION
        result = asyncio.run(self._program.deliver(self._conversation, wake, message))
        return None if result.outcome in (states.WRITTEN, states.STAGED) else str(result.reason)

    def _find_conversation(self) -> Session | None:
        known_pid = self._conversation and self._conversation.pid  # tried first, as `ancestry` is slow
        sessions = self._program.find([self._program.home_of(os.environ)])
        for session in sorted(sessions, key=lambda session: session.pid != known_pid):
            if not session.trouble and self._ancestor in running_programs.ancestry(session.pid):
                return session
        return None


class Claude:
    """Reads the status, messages and usage of one running Claude Code process."""

    def __init__(self, output: Path) -> None:
        self._status_line = output / STATUS_LINE
        self._lines = JsonLinesTail()
        self._counted: dict[str, Counter[str]] = {}  # by message id, since a message spans several lines
        self._usd = 0.0

    def read(self, session: Session, screen: Screen, activity: Activity) -> None:
        """Update `activity` from the new lines of Claude Code's transcript.

        Subagents' tokens are counted too, but their messages are ignored.
        """
        current = next(
            (other for other in claude.find([Path(session.home)]) if other.pid == session.pid), None
        )
        activity.status = "unknown" if current is None else current.status
        for path in claude.transcripts(current or session):
            for line in self._lines.read(path):
                _apply_claude_line(line, activity)
                _add_claude_events(line, activity.events)
                self._count(line, activity)
            for subagent in path.with_suffix("").glob("subagents/*.jsonl"):
                for line in self._lines.read(subagent):
                    self._count(line, activity)
        with suppress(OSError, ValueError, LookupError, TypeError):  # the file is incomplete
            usd = json.loads(self._status_line.read_bytes())["cost"]["total_cost_usd"]
            activity.usd = (activity.usd or 0) + (usd - self._usd if usd >= self._usd else usd)
            self._usd = usd

    def _count(self, line: Any, activity: Activity) -> None:
        match line:
            case {"type": "assistant", "message": {"id": str(message), "usage": dict(usage)}}:
                tokens = Counter({name: usage.get(name) or 0 for name in TOKENS})
                activity.tokens += tokens - self._counted.get(message, Counter())
                self._counted[message] = tokens


def _apply_claude_line(line: Any, activity: Activity) -> None:
    match line:
        case {"type": "user", "message": {"content": content}}:
            activity.record_prompt(str(content))
        case {"attachment": {"type": "queued_command", "prompt": content}}:  # it arrived during a turn
            activity.record_prompt(str(content))
        case {"type": "assistant", "isApiErrorMessage": True, "message": {"content": [{"text": str(text)}]}}:
            activity.error = text
            activity.error_code = str(line.get("error"))
        case {"type": "assistant", "message": {"model": str(model), "content": list(parts)}}:
            activity.model = model
            for part in parts:
                match part:
                    case {"type": "text", "text": str(text)}:
                        activity.final_message = text
                        activity.error = ""
                    case {"type": "tool_use", "name": str(name), "input": arguments}:
                        activity.record_tool_call(name, arguments)


def _add_claude_events(line: Any, events: Events) -> None:
    match line:
        case {"type": "user" | "assistant" as role, "message": {"content": str() | list() as content}}:
            for part in [{"type": "text", "text": content}] if isinstance(content, str) else content:
                match part:
                    case {"type": "text", "text": str(text)}:
                        events.add("prompt" if role == "user" else "message", text)
                    case {"type": "thinking", "thinking": str(text)}:
                        events.add("thought", text)
                    case {"type": "tool_use", "name": str(name), "input": arguments}:
                        events.add_call(part.get("id"), name, arguments)
                    case {"type": "tool_result", "tool_use_id": call, "content": result}:
                        _add_claude_result(call, result, bool(part.get("is_error")), events)


def _add_claude_result(call: object, result: Any, is_error: bool, events: Events) -> None:
    """Add a tool call's result to `events`. For a failed command, also parse its exit code."""
    if is_error and isinstance(result, str) and (code := _CLAUDE_EXIT_CODE.match(result)):
        events.add_result(call, result[code.end() :], int(code[1]))
    else:
        events.add_result(call, result, failed=is_error)


class Codex:
    """Reads the status, messages and usage of one running Codex process.

    The terminal's title is used only to detect that Codex is waiting for the user's approval.
    """

    def __init__(self, output: Path) -> None:
        self._lines = JsonLinesTail()
        self._status: Status = "unknown"
        self._paths: dict[str, Path | None] = {}  # by conversation
        self._counted: dict[str, Counter[str]] = {}

    def read(self, session: Session, screen: Screen, activity: Activity) -> None:
        """Update `activity` from the new lines of Codex's transcript.

        The transcript does not exist until the first message is sent. Until then, the status is "unknown".
        """
        name = session.session_id
        path = self._paths[name] = self._paths.get(name) or codex.transcript(Path(session.home), name)
        if path is None:
            activity.status = "unknown"
            return
        for line in self._lines.read(path):
            self._apply(name, line.get("payload"), activity)
            _add_codex_events(line.get("payload"), activity.events)
        activity.status = (
            "blocked" if self._status == "busy" and _CODEX_PROMPT_TITLE in screen.title() else self._status
        )

    def _apply(self, conversation: str, event: Any, activity: Activity) -> None:
        match event:
            case {"type": "task_started"}:
                self._status = "busy"
            case {"type": "task_complete"}:
                self._status = "idle"
                activity.final_message = event.get("last_agent_message") or ""
                error = event.get("error") or {}
                activity.error = error.get("message", "")
                activity.error_code = code_of(error.get("codex_error_info"))
            case {"type": "turn_aborted"}:  # Codex holds wakes until the user sends a message
                self._status = "blocked"
            case {"type": "message", "role": "user", "content": content}:
                activity.record_prompt(str(content))
            case {"type": "function_call" | "custom_tool_call", "name": str(name)}:
                arguments = None
                with suppress(ValueError):
                    arguments = json.loads(event.get("arguments", ""))
                activity.record_tool_call(name, arguments)
            case {"type": "token_count", "info": {"total_token_usage": dict(usage)}}:
                tokens = Counter({name: number for name, number in usage.items() if isinstance(number, int)})
                activity.tokens += tokens - self._counted.get(conversation, Counter())
                self._counted[conversation] = tokens
            case {"thread_settings": {"model": str(model)}}:
                activity.model = model


def _add_codex_events(event: Any, events: Events) -> None:
    match event:
        case {"type": "message", "role": "user" | "assistant" as role, "content": content}:
            events.add("prompt" if role == "user" else "message", text_of(content))
        case {"type": "reasoning", "summary": [_, *_] as summary}:
            events.add("thought", text_of(summary))
        case {"type": "function_call" | "custom_tool_call", "name": str(name)}:
            arguments = event.get("arguments") or event.get("input")
            with suppress(ValueError, TypeError):
                arguments = json.loads(arguments)
            events.add_call(event.get("call_id"), name, arguments)
        case {"type": "function_call_output" | "custom_tool_call_output", "output": output}:
            text = text_of(output)
            code = None
            if header := _CODEX_COMMAND_HEADER.match(text):
                text = text[header.end() :]
                code = _CODEX_EXIT_CODE.search(header[0])
            events.add_result(event.get("call_id"), text, int(code[1]) if code else None)


class Opencode:
    """Reads the status, messages and usage of one running opencode process."""

    def __init__(self, output: Path) -> None:
        self._counted: set[str] = set()
        self._recorded: set[tuple[object, str]] = set()  # the ids of parts, and what was recorded of each
        self._is_drawn = False

    def read(self, session: Session, screen: Screen, activity: Activity) -> None:
        """Update `activity` from opencode's latest messages, counting each message's usage only once."""
        self._is_drawn = self._is_drawn or screen.is_drawn()
        if not self._is_drawn:  # the server is ready earlier, but the screen would miss the conversation
            return
        activity.status, messages = opencode.last_messages(session)
        for message in messages:
            match message:
                case {"info": {"role": "user"}, "parts": parts}:
                    activity.record_prompt(str(parts))
                    self._add_events(parts, "prompt", activity.events)
                case {"info": dict(info), "parts": list(parts)}:
                    _apply_opencode_message(info, parts, activity)
                    self._count(info, activity)
                    self._add_events(parts, "message", activity.events)
        if activity.status == "busy":  # opencode retries forever
            activity.error = opencode.retried_error(session, OPENCODE_RETRIES)
            activity.error_code = ""

    def _add_events(self, parts: list[Any], kind: EntryKind, events: Events) -> None:
        """Add the completed `parts` of an opencode message (text, reasoning, tool calls) to `events`.

        Parts that an earlier poll already added are skipped.
        """
        for part in parts:
            match part:
                case {"type": "text" | "reasoning" as type_, "text": str(text)}:
                    if (kind == "prompt" or table(part, "time").get("end")) and self._is_new(part, "text"):
                        events.add(kind if type_ == "text" else "thought", text)
                case {"type": "tool", "tool": str(name), "state": {"status": status, **state}}:
                    if status != "pending" and self._is_new(part, "call"):
                        events.add_call(part.get("id"), name, state.get("input"))
                    if status in ("completed", "error") and self._is_new(part, "result"):
                        code = table(state, "metadata").get("exit")
                        result = state.get("output") or state.get("error")
                        code = code if isinstance(code, int) else None
                        events.add_result(part.get("id"), result, code, failed=status == "error")

    def _is_new(self, part: dict[str, Any], what: str) -> bool:
        is_new = (part.get("id"), what) not in self._recorded
        self._recorded.add((part.get("id"), what))
        return is_new

    def _count(self, info: dict[str, Any], activity: Activity) -> None:
        if info.get("time", {}).get("completed") and info["id"] not in self._counted:
            self._counted.add(info["id"])
            tokens = info.get("tokens", {})
            activity.tokens += Counter(
                {f"{name}_tokens": tokens.get(name, 0) for name in ("input", "output", "total")}
            )
            if info.get("cost"):
                activity.usd = (activity.usd or 0) + info["cost"]


def _apply_opencode_message(info: dict[str, Any], parts: list[Any], activity: Activity) -> None:
    activity.model = info.get("modelID", "")
    for part in parts:
        match part:
            case {"type": "text", "text": str(text)}:
                activity.final_message = text
            case {"type": "tool", "tool": str(name), "state": {"input": arguments}}:
                activity.record_tool_call(name, arguments)
    match info:
        case {"error": {"name": name, "data": {"message": str(text), **data}}} if (
            name != opencode.INTERRUPTED
        ):
            activity.error = text
            code = data.get("statusCode") or ("retryable" if data.get("isRetryable") else name)
            activity.error_code = str(code)


READERS: Final[Mapping[str, type[ActivityReader]]] = {"claude": Claude, "codex": Codex, "opencode": Opencode}
