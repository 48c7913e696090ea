"""Build an agent's prompt from a task's input, instructions, notes, answers and worktree."""

from __future__ import annotations

import json
import textwrap
from collections.abc import Iterable, Sequence
from typing import Any, Final

from tessera.plans.identity import SOURCE
from tessera.queue.models import Handover, Lease, Outcome
from tessera.swarm import blockers, gates
from tessera.swarm.config import Landing
from tessera.swarm.git.worktrees import TaskBranch
from tessera.swarm.lifecycle.origin import ORIGIN
from tessera.swarm.lifecycle.work import Cause, split_brief, title_of
from tessera.swarm.permissions.rules import TOOL_SERVER
from tessera.user_tasks.acceptance import REPORT
from tessera.user_tasks.calls import CALL, call_in

OUTPUT_CHARS_MAX: Final = 20_000  # of an earlier task's output
DONE: Final = "DONE"
COMMANDS_STOPPED: Final = "Any commands that you left running were stopped, so their files may be incomplete."
_PLACE: Final = """\
You work alone, in a git worktree of your own: {path}, on the branch {branch}.
Change files only there. You need not commit: Tessera commits the remaining changes when you finish.
Files that git ignores are discarded. If one belongs to the result, add it with `git add --force`.
Never add an ignored file that was there when you started, such as `.env`.
Do not push, switch branches or use `git stash`.
If git rejects a commit because files belong to another task, undo your changes to those files.
Remove your scratch files, such as logs and backups, before you finish.
{landing}"""
_TOOLS: Final = """\
The MCP server `{server}` has tools for this task ({task_id}):
- `note` leaves a note for others.
- `ask` asks a person a question while you continue. The task cannot finish before they answer.
- `park` suspends your work until a person answers.
- `split` divides this task into smaller tasks.
- `match_reflex`, `search_nouns` and `read_noun` look up saved procedures, failed tasks and shared documents.
"""
_COMMAND_END: Final = """\
When the task is done, summarize your change in a few sentences. The summary becomes the commit message.
Exiting ends the task and stops your background commands, so wait for them first.
If you need a person's answer, end with a line that starts with `NEED INPUT:` and asks the question.
If the task cannot be done, end with a line that starts with `FAILED:` and gives the reason."""
REMINDER: Final = f"""\
Ending your turn ends the task. First wait for the background commands that you need, and stop the others.
As your last action, call the `report` tool of `{TOOL_SERVER}` with a message and one of these outcomes:
- `done`: the work is complete. Summarize it in a few sentences, which become the commit message.
- `no_change`: no file needs to change. Give the reason, or the findings that the task asks for.
- `need_input`: you need a person's answer to continue. Ask your question.
- `gave_up`: you cannot complete the task. Give the reason. Your changes will not be merged.
If you do not have that tool, end your message with a line that is only `DONE` or `NO CHANGE`,
or with one that starts with `NEED INPUT:` or `FAILED:`."""
_KEPT: Final = "Your worktree has the earlier work on this task, and what has landed since."
_RESTARTED: Final = """\
Your worktree starts from the current target branch. Earlier work on this task may be in it, or may have been
reverted: check with `git log`."""
FOR_COMMANDS: Final = _PLACE + _COMMAND_END
FOR_AGENTS: Final = _PLACE + _TOOLS + REMINDER
FOR_LIVE_SESSIONS: Final = (
    FOR_AGENTS + "\nA person may talk to you here. The task stays yours until you report."
)


def first(
    lease: Lease,
    handover: Handover,
    place: TaskBranch,
    rules: str,
    preamble: str,
    situation: Sequence[str],
    landing: Landing,
    lessons: str,
) -> str:
    """Return the first prompt that an agent receives for a task.

    `preamble` is the `prompt` setting from `swarm.toml`, which goes at the top. `situation` has paragraphs
    about the worktree's state, and the instructions and messages. `lessons` is the section on similar work.
    """
    brief, returned = split_brief(lease.brief)
    parts = [preamble, f"# Your task: {title_of(handover.title, brief) or lease.task_id}", text_of(brief)]
    parts += [request for request in returned.requests if request != returned.why] if returned else []
    if returned is not None and returned.cause == Cause.REDO:
        parts += [returned.why, _KEPT if returned.branch else _RESTARTED]
    elif returned is not None:
        parts.append(
            "This task was done before, and your worktree has that work. But the work could not be merged."
            f" Fix this problem:\n\n{returned.why}"
        )
    if earlier := call_in(brief).prompts:
        parts.append(
            quoted("This follows earlier requests, whose work your worktree has:", "\n\n".join(earlier))
        )
    parts += situation
    # Indenting keeps an agent's note from passing for a person's message.
    if notes := ["\n    ".join(note.text.splitlines()) for note in handover.notes if note.kind != "message"]:
        parts.append("# Notes from others\n\n" + bullets(notes))
    if answers := [
        f"{asked.question}\n  Answer: {_as_text(asked.answer)}"
        for asked in handover.questions
        if asked.answered_at and not asked.withdrawn_at and blockers.kind_of(asked) is None
    ]:
        parts.append("# Answered questions\n\n" + bullets(answers))
    parts += _outcomes("Results of this task's subtasks", lease.children)
    parts += _outcomes("Results of the tasks that this one depends on", lease.dependencies)
    check = f"Your work is merged only if this check passes: `{landing.check}`\n" if landing.check else ""
    rules = rules.format(
        landing=check + (f"{gates.RULES}\n" if landing.gates else ""),
        path=place.path,
        branch=place.branch,
        task_id=lease.task_id,
        server=TOOL_SERVER,
    )
    return "\n\n".join(part for part in [*parts, lessons, f"# How you work\n\n{rules}"] if part)


def resumed(news: Sequence[str]) -> str:
    """Return the prompt that resumes a conversation. `news` has paragraphs about what happened meanwhile."""
    return "\n\n".join([*news, "Continue the task where you stopped. Then report its outcome."])


def feedback(lease: Lease, place: TaskBranch, situation: Sequence[str]) -> str:
    """Return a prompt that asks the agent to address review comments on its earlier work.

    `place` is the new attempt's branch and worktree. `situation` has paragraphs about the worktree's state.
    """
    returned = split_brief(lease.brief)[1]
    worktree = (
        f"Your worktree was created again at the same path, on the branch {place.branch}."
        f" {_RESTARTED if returned and not returned.branch else _KEPT} Read a file again before you edit it."
    )
    if returned is None:  # a workflow's follow-up
        return "\n\n".join([text_of(lease.brief), worktree, *situation, "Report the outcome as before."])
    ending = "Make these changes, and report the outcome as before."
    return "\n\n".join(
        ["Your work needs changes before it can land.", returned.why, worktree, *situation, ending]
    )


def unfinished_work(place: TaskBranch) -> str:
    """Return a sentence that tells the agent that its worktree has changes from an earlier attempt."""
    return f"Your worktree has unfinished work on this task: `git diff {place.base[:12]}` shows it."


def whole_request(brief: dict[str, Any]) -> str:
    """Format a task's input for a reviewer. A workflow's follow-up comes after the prompts that led to it."""
    return "\n\n".join([*call_in(brief).prompts, text_of(brief)])


def text_of(brief: dict[str, Any]) -> str:
    """Format `brief`, the task's input, as text, omitting metadata about its source plan or issue."""
    is_report = brief.get(REPORT) is True
    hidden = (SOURCE, ORIGIN, CALL, REPORT) if is_report else (SOURCE, ORIGIN, CALL)
    text = _as_text({name: value for name, value in brief.items() if name not in hidden})
    return f"{text}\n\nThis task asks for a report. Put it in your final message." if is_report else text


def quoted(introduction: str, output: str) -> str:
    """Return `introduction` followed by `output` as an indented block, for use in a prompt."""
    return f"{introduction}\n\n{textwrap.indent(output, '    ')}"


def bullets(items: Iterable[str]) -> str:
    """Format items as a Markdown list."""
    return "\n".join(f"- {item}" for item in items)


def last_line(answer: str) -> str:
    """Return the last line of an agent's answer, without leading Markdown such as `**` or `#`."""
    return answer.rstrip().rpartition("\n")[2].lstrip(" *`_#")


def _outcomes(heading: str, outcomes: Iterable[Outcome]) -> list[str]:
    items = [
        f"{task.task_id} ({task.state}): {_as_text(task.output)[:OUTPUT_CHARS_MAX]}" for task in outcomes
    ]
    return [f"# {heading}\n\n{bullets(items)}"] if items else []


def _as_text(document: Any) -> str:
    """Format a JSON value for a prompt: a string unchanged, anything else as indented JSON.

    An object with a single field is replaced by that field's value.
    """
    if isinstance(document, dict) and len(document) == 1:
        (document,) = document.values()
    return document if isinstance(document, str) else json.dumps(document, ensure_ascii=False, indent=2)
