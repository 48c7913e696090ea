"""Name the agent that a team's worker starts for a delegated task.

Why: docs/decisions/team.md#a-started-agent-is-named-after-its-task
"""

from __future__ import annotations

import re
from typing import Final

from tessera.core.names import DELEGATED_PREFIX, TEAM_QUEUE

STARTED_WORKER: Final = re.compile(r"([^@]+)@(.*:/.*)")  # such as claude-1@laptop:/src/app
ID_CHARS: Final = 4  # of the end of a task's id, which its later rounds share
_DELEGATED: Final = re.compile(rf"(again\d+:)?{DELEGATED_PREFIX}")
_UNNAMED_BLOCK: Final = re.compile(r"^(claude|codex|opencode)-\d+$")


def agent_name(worker: str | None, task_id: str, queue: str | None = None) -> str:
    """Return the name of the agent with which `worker` works on a task, such as `claude#7b52`.

    Any other worker's name is returned as it is. `queue` identifies a retry, whose id is arbitrary.
    """
    started = STARTED_WORKER.fullmatch(worker or "")
    if not (started and (queue == TEAM_QUEUE or _DELEGATED.match(task_id))):
        return worker or ""
    block = _UNNAMED_BLOCK.sub(r"\1", started[1])
    return f"{block}#{task_id[-ID_CHARS:]}"
