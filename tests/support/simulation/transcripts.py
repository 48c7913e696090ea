"""The transcript entries that Claude Code 2.1.357 and Codex 0.177.3 write, without their ids and counters."""

import json

from tessera.core.limits import SECOND_US
from tessera.core.timestamps import rfc3339
from tessera.team.joined.programs.agent import ClaudeTurns, CodexTurns


class Transcript:
    """One conversation's file. `turns` reads it as the MCP server does."""

    def __init__(self, path, runtime):
        self.path = path
        self.is_planning = False
        self.turns = self.reader(lambda: path if path.exists() else None)
        self._runtime = runtime

    def _write(self, entry):
        line = {"timestamp": rfc3339(self._runtime.now_us()), **entry}
        with self.path.open("a") as file:
            file.write(json.dumps(line, separators=(",", ":")) + "\n")

    def _in(self, seconds):
        return self._runtime.now_us() // SECOND_US + seconds


class ClaudeTranscript(Transcript):
    reader = ClaudeTurns

    def prompt(self, text):
        self._message("user", text, permissionMode="plan" if self.is_planning else "default")

    def finish(self, text):
        self._message("assistant", [{"type": "text", "text": text}], {"stop_reason": "end_turn"})
        self._write({"type": "system", "subtype": "turn_duration"})

    def interrupt(self):
        self._message("user", [{"type": "tool_result", "content": "The user doesn't want to proceed."}])
        text = "[Request interrupted by user for tool use]"
        self._message("user", [{"type": "text", "text": text}], rowSource="harness")

    def limit(self, seconds=None):
        """Without `seconds`, it is an API key's rate limit."""
        quota = {"quotaLimits": {"status": "rejected", "resetsAt": self._in(seconds)}} if seconds else {}
        self._error("You've hit your 5-hour limit", error="rate_limit", **quota)

    def hold_wake(self):
        self._write({"type": "system", "content": "Held peer message from tessera: [Tessera wake m_1"})

    def fail(self):
        self._error("API Error: 400", error="unknown")

    def _error(self, text, **fields):
        message = {"model": "<synthetic>", "stop_reason": "stop_sequence"}
        self._message(
            "assistant", [{"type": "text", "text": text}], message, isApiErrorMessage=True, **fields
        )

    def _message(self, role, content, message=None, **fields):
        message = {"role": role, "content": content, **(message or {})}
        self._write({"isSidechain": False, "type": role, "message": message, **fields})


class CodexTranscript(Transcript):
    reader = CodexTurns

    def prompt(self, text):
        mode = {"mode": "plan" if self.is_planning else "default"}
        self._event("thread_settings_applied", thread_settings={"collaboration_mode": mode})
        self._event("task_started")

    def finish(self, text):
        self._event("token_count", rate_limits={"primary": None, "secondary": None})
        self._event("task_complete", last_agent_message=text)

    def interrupt(self):
        self._event("turn_aborted", reason="interrupted")

    def limit(self, seconds=None):
        window = seconds and {"used_percent": 100.0, "window_minutes": 300, "resets_at": self._in(seconds)}
        self._event("token_count", rate_limits={"primary": window, "secondary": None})
        self.fail("usage_limit_exceeded")

    def fail(self, info="other"):
        self._event(
            "task_complete", last_agent_message=None, error={"message": "No.", "codex_error_info": info}
        )

    def _event(self, kind, **fields):
        self._write({"type": "event_msg", "payload": {"type": kind, **fields}})


TRANSCRIPTS = {"claude": ClaudeTranscript, "codex": CodexTranscript}
