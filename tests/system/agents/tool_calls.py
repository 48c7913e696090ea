"""Calls of the agent programs' own tools, for the scripted model."""

from __future__ import annotations

from tests.system.agents.scripts import Call


def run(program: str, command: str) -> Call:
    if program == "codex":  # it asks only in order to leave its own sandbox
        why = {"sandbox_permissions": "require_escalated", "justification": "It is needed."}
        return Call("exec_command", {"cmd": command, **why})
    return Call("Bash" if program == "claude" else "bash", {"command": command, "description": "Run"})


def write(program: str, path: str) -> Call:
    if program == "codex":
        patch = f"*** Begin Patch\n*** Add File: {path}\n+text\n*** End Patch"
        return Call("exec_command", {"cmd": f"apply_patch <<'EOF'\n{patch}\nEOF"})
    if program == "claude":
        return Call("Write", {"file_path": path, "content": "text\n"})
    return Call("write", {"filePath": path, "content": "text\n"})


def shell(program: str, command: str) -> Call:
    """Return the call of a program's shell tool."""
    if program == "codex":
        return Call("exec_command", {"cmd": command, "yield_time_ms": 30_000})
    return Call("Bash" if program == "claude" else "bash", {"command": command, "description": "Run it"})
