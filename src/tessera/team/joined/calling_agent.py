"""Find out whether a joined agent, and not the user, is running the current `tessera` command.

This keeps an agent from acting in the user's name by mistake. It is not a security boundary.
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
        return next((each.name for each in members if each.conversation == thread), None)
    by_pid = {each.terminal.pid: each.name for each in members if each.terminal}
    ancestors = psutil.Process().parents() if by_pid else []
    return next((by_pid[each.pid] for each in ancestors if each.pid in by_pid), None)
