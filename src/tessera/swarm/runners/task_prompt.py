"""What an agent is told about its task: brief, instructions, notes, answers, and where it works."""

from __future__ import annotations

import json
import textwrap
from collections.abc import Iterable, Sequence
from typing import Any, Final

from tessera.queue.models import Handover, Lease, Outcome
from tessera.swarm.git.repository import Worktree
from tessera.swarm.runners.permissions import TOOL_SERVER

NOT_LANDED: Final = "not_landed"  # in the brief of a task whose branch could not be merged
OUTPUT_CHARS_MAX: Final = 20_000  # of what an earlier task came to
FAILED: Final = "FAILED:"
DONE: Final = "DONE"
_PLACE: Final = """\
You work alone, in a git worktree of your own: {path}, on the branch {branch}.
Change files only there, and leave your changes in them: Tessera commits what is not committed when you end.
Files that git ignores are thrown away: `git add --force` one that belongs to the result.
Do not push, do not switch branches, do not use `git stash`.
If git refuses a commit because of files that belong to another task, undo your changes to them.
"""
_TOOLS: Final = """\
The tools of the MCP server `{server}` are for this task ({task_id}, fencing token {token}):
- `note` tells others what they should know.
- `ask` asks a person while you go on.
- `park` ends your work until somebody has answered.
- `split` makes smaller tasks of this one.
"""
_END: Final = """\
When the task is done, say in a few sentences what you did. That is handed in as the result.
If it cannot be done, say so in a last line that begins with `FAILED:` and the reason."""
_LIVE_END: Final = """
A person may talk to you here. The task is yours until you end a turn with `FAILED:`, or with your result and
a last line that is only `DONE`. Any other last words are a question to a person."""
FOR_COMMANDS: Final = _PLACE + _END
FOR_AGENTS: Final = _PLACE + _TOOLS + _END
FOR_LIVE_SESSIONS: Final = FOR_AGENTS + _LIVE_END


def first(
    lease: Lease,
    handover: Handover,
    worktree: Worktree,
    rules: str,
    *,
    own: str = "",
    conflicts: Sequence[str] = (),
    earlier: str = "",
    begun: bool = False,
    error: str | None = None,
    unmerged: Sequence[str] = (),
) -> str:
    """The prompt that a conversation begins with. `own` is the user's, for every task; `conflicts` are files
    with a merge's marks; `earlier` is the branch of an attempt that failed; `begun` says that the worktree
    has work that was cut off; `unmerged` are commits that had to wait for the conflicts.
    """
    brief, not_landed = parted(lease.brief)
    parts = [own, f"# Your task: {handover.title or lease.task_id}", _shown(brief)]
    if not_landed:
        parts.append(
            "The task was done before, and your worktree has that work. But it could not be merged:"
            f" mend that.\n\n{not_landed.get('why', '')}"
        )
    if conflicts:
        parts.append(
            "A merge has begun in your worktree and has conflicts. Resolve them first, so that both sides"
            " keep their purpose, and remove the marks (<<<<<<<, =======, >>>>>>>) in:\n" + _list(conflicts)
        )
    if unmerged:
        parts.append("Then commit, and `git merge` the other work that this task needs:\n" + _list(unmerged))
    if begun:
        parts.append(
            f"Your worktree has unfinished work on this task: `git diff {worktree.base[:12]}` shows it."
        )
    if earlier:
        parts.append(
            f"An earlier attempt has failed. What it had written is on the branch {earlier}:"
            " `git log` and `git diff` show it."
        )
    if error:
        parts.append(f"The last attempt has failed with:\n\n{textwrap.indent(error, '    ')}")
    parts += [f"# Instructions\n\n{told.text}" for told in handover.instructions if told.text]
    if notes := [note.text for note in handover.notes]:
        parts.append("# Notes of others\n\n" + _list(notes))
    if answers := [
        f"{asked.question}\n  Answer: {_shown(asked.answer)}"
        for asked in handover.questions
        if asked.answered_at is not None
    ]:
        parts.append("# Questions that were answered\n\n" + _list(answers))
    parts += _outcomes("What the parts of this task came to", lease.children)
    parts += _outcomes("What the tasks before this one came to", lease.dependencies)
    rules = rules.format(
        path=worktree.path,
        branch=worktree.branch,
        task_id=lease.task_id,
        token=lease.fencing_token,
        server=TOOL_SERVER,
    )
    return "\n\n".join(part for part in [*parts, f"# How you work\n\n{rules}"] if part)


def again(lease: Lease, told: Sequence[str]) -> str:
    """The prompt by which a conversation goes on."""
    token = f"Your fencing token for the tools of `{TOOL_SERVER}` is {lease.fencing_token}."
    return "\n\n".join([*told, f"Go on with the task where you stopped. {token}"])


def last_line(answer: str) -> str:
    """The last line of an agent's words, without the marks of Markdown that models put before it."""
    return answer.rstrip().rpartition("\n")[2].lstrip(" *`_#")


def parted(brief: Any) -> tuple[Any, dict[str, Any]]:
    """A brief as it was first, and what a landing that failed has put into it."""
    if isinstance(brief, dict) and isinstance(brief.get(NOT_LANDED), dict):
        return {name: value for name, value in brief.items() if name != NOT_LANDED}, brief[NOT_LANDED]
    return brief, {}


def _outcomes(heading: str, outcomes: Iterable[Outcome]) -> list[str]:
    told = [f"{one.task_id} ({one.state}): {_shown(one.output)[:OUTPUT_CHARS_MAX]}" for one in outcomes]
    return [f"# {heading}\n\n{_list(told)}"] if told else []


def _shown(document: Any) -> str:
    """Text as it stands; other JSON with line breaks. A brief that has one text only is that text."""
    if isinstance(document, dict) and len(document) == 1:
        (document,) = document.values()
    return document if isinstance(document, str) else json.dumps(document, ensure_ascii=False, indent=2)


def _list(items: Iterable[str]) -> str:
    return "\n".join(f"- {item}" for item in items)
