"""Find out whether a joined agent, and not the user, is running the current `tessera` command.

A *joined* agent runs in one of the user's terminals and works on a queue. This check keeps it from acting in
the user's name by mistake. It is not a security boundary.
"""

from __future__ import annotations

import os

import psutil

from tessera.wake.paths import state_directory
from tessera.wake.presence import Member, Presence


def calling_agent() -> str | None:
    """Return the name of the joined agent that runs this process, or None if there appears to be none."""
    members = Presence(state_directory()).running(Member)
    if thread := os.environ.get("CODEX_THREAD_ID"):  # Codex may run commands outside its terminal
        return next((member.name for member in members if member.conversation == thread), None)
    by_pid = {member.terminal.pid: member.name for member in members if member.terminal}
    ancestors = psutil.Process().parents() if by_pid else []
    return next((by_pid[parent.pid] for parent in ancestors if parent.pid in by_pid), None)
