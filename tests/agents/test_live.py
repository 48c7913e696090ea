"""Live sessions of Claude Code and Codex take tasks."""

from __future__ import annotations

from agents.live_scenes import LiveScenes


class TestClaude(LiveScenes):
    program = "claude"


class TestCodex(LiveScenes):
    program = "codex"
