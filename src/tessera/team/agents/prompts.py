"""Compose an agent's prompts: the first one of a conversation, and those that continue it.

`lease.brief` is the task's input. A *snapshot* is a copy of the sender's checkout.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from tessera.api import briefing
from tessera.api.prompt_sections import as_text, bullets, indented, section
from tessera.changes.assignments import Assignment, Merge, Snapshot
from tessera.changes.change import REASONS, Cause, Phase, Returned
from tessera.changes.models import StoredChange
from tessera.changes.picks import rivals_of
from tessera.changes.problems import kind_of
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, NotFound, ScopeDenied, TesseraError
from tessera.core.task_addresses import team_of
from tessera.core.text.safe_text import shortened
from tessera.landing import gates
from tessera.landing.dependencies import needed_tasks
from tessera.landing.dependencies.needed_tasks import Needed
from tessera.landing.lifecycle import team_tasks
from tessera.landing.lifecycle.agent_checkpoint import Checkpoint
from tessera.landing.lifecycle.commit_message import summary_of
from tessera.landing.lifecycle.held_change import change_of, held
from tessera.landing.lifecycle.prompt_text import (
    NOT_YOUR_FAILURE,
    quoted,
    text_of,
)
from tessera.landing.lifecycle.team_tasks import TITLE_CHARS
from tessera.landing.lifecycle.work import work_in
from tessera.library import Tessera
from tessera.mcp.answer_authors import attributed, described
from tessera.plans.identity import SOURCE, source_in
from tessera.queue.models import Question
from tessera.repository.checks import results
from tessera.repository.checks.results import listed
from tessera.repository.config import Workspace
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktrees import TaskBranch
from tessera.repository.permissions.rules import TOOL_SERVER
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.agents import history
from tessera.worker import Context

OUTPUT_CHARS_MAX: Final = 20_000  # of an earlier task's output
TESTS_SHOWN_MAX: Final = 30
COMMANDS_STOPPED: Final = "Any commands that you left running were stopped, so their files may be incomplete."
_RESPONSES: Final = (Cause.COMMENTS, Cause.PULL_REQUEST)  # their `why` says whether anything must change
_PLACE: Final = """\
You have a git worktree of your own: {path}, on the branch {branch}.
Change files only there. You need not commit: Tessera commits the remaining changes when you finish.
Other tasks may change the same files meanwhile, so avoid unrelated edits.
Files that git ignores are discarded. If one belongs to the result, add it with `git add --force`.
Never add an ignored file that was there when you started, such as `.env`.
Do not push, switch branches or use `git stash`.
If git rejects a commit because files belong to another task, undo your changes to those files.
Remove your scratch files, such as logs and backups, before you finish.
{landing}"""
_READ_ONLY: Final = """\
You have a git worktree of your own: {path}, where you may run commands. Any changes are discarded.
"""
_SNAPSHOT: Final = """\
Your worktree, {path}, is a copy of {checkout}. Use only the copy.
{changes} Ignored files, such as installed dependencies, are missing.
You may run commands, but any changes are discarded."""
_PRINT_FINDINGS: Final = """\
Print your findings. If you cannot, end with a line that starts with `NEED INPUT:` and asks a question, \
or with `FAILED:` and gives the reason."""
# Ending with a line such as `DONE` saves the model request that calling the `report` tool would take.
_SNAPSHOT_END: Final = """\
Your final message is all that the sender gets, so put all your findings in it. End it with a line that is
only `DONE`. If you cannot continue without an answer, end with a line that starts with `NEED INPUT:` and asks
the question. If the task cannot be done, end with a line that starts with `FAILED:` and gives the reason."""
_ASKING: Final = """\
Decide details yourself, and state your assumptions. Ask a person only if the task and the repository
do not settle a choice, and a wrong guess would waste the work or be hard to undo.
"""
_TOOLS: Final = """\
The MCP server `{server}` has tools for this task ({task_id}):
- `note` leaves a note for others.
- `overview` lists the queue's tasks.
{split}{searches}"""
_SEARCHES: Final = """\
- `match_reflex`, `search_nouns` and `read_noun` look up saved procedures, failed tasks and shared documents.
"""
_SPLIT: Final = "- `split` divides this task into smaller tasks.\n"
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
_REPORT_AGAIN: Final = """\
Report the outcome as before. Your summary follows the earlier ones in the commit message, so say what the
code now does differently, and correct what is no longer true. Do not mention reviews or merge conflicts."""
MAY_RETITLE: Final = "If this outdates the task's title, begin your summary with a line `Subject: NEW TITLE`."
_REPORT_FURTHER: Final = """\
Report the outcome as before. Your summary becomes the message of a new commit, so begin it with a short line
such as `Subject: Handle empty input`."""
_KEPT: Final = "Your worktree has the earlier work on this task, and what has landed since."
_RESTARTED: Final = """\
Your worktree starts from the current target branch. Earlier work on this task may be in it, or may have been
reverted: check with `git log`."""
TASKS_PER_STATE_MAX: Final = 8
TASKS_READ_MAX: Final = 50  # the oldest unfinished ones
_STATES: Final = {"leased": "running", "ready": "queued"}
_LANDING: Final = "not merged yet"
_ADVICE: Final = "For a whole entry, use the `read_noun` tool or `tessera documents read REF`."


class Rules(NamedTuple):
    """The templates for the last section of a task's first prompt."""

    writing: str
    read_only: str
    snapshot_end: str  # follows the description of a snapshot


FOR_COMMANDS: Final = Rules(_PLACE + _ASKING + _COMMAND_END, _READ_ONLY + _PRINT_FINDINGS, _PRINT_FINDINGS)
FOR_AGENTS: Final = Rules(
    _PLACE + _TOOLS + _ASKING + REMINDER,
    _READ_ONLY + "As your last action, call the `report` tool of `{server}` with the outcome `done` and your"
    " findings, `need_input` and a question, or `gave_up` and the reason.\n"
    "If you do not have that tool, end your message with a line that is only `DONE`.",
    _SNAPSHOT_END,
)
FOR_LIVE_SESSIONS: Final = Rules(
    *(f"{text}\nA person may talk to you here. The task stays yours until you report." for text in FOR_AGENTS)
)


def may_split(assignment: Assignment) -> bool:
    """Return True if a task may have subtasks. They would escape its own target, reviewer or rivals."""
    merge = assignment.merge
    return not (assignment.snapshot or merge.target or merge.lander or merge.needs_approval or merge.attempts)


def first(
    context: Context,
    saved: Checkpoint,
    rules: Rules,
    spec: WorkerSpec,
    repository: Repository,
    situation: Sequence[str],
    has_searches: bool,
) -> str:
    """Return the prompt that begins a conversation: the task, its background, and how to work on it.

    `situation` has paragraphs about the worktree's state, and the instructions and messages. `has_searches`
    is true if the agent gets the tools that search the store.
    """
    store = context.store
    lease = context.lease
    task_branch = saved.worktree
    change = change_of(context)
    assignment = change.assignment
    if assignment.snapshot:
        working_rules = _on_snapshot(assignment.snapshot, task_branch, rules)
    else:
        target = repository.toward(assignment.merge)
        failing = results.known_failing_tests(target.clone.state, target.parent_branch)
        template = rules.read_only if assignment.is_read_only else rules.writing
        working_rules = template.format(
            landing=_landing_rules(spec, failing) + _of_target(assignment.merge),
            split=_SPLIT if may_split(assignment) else "",
            searches=_SEARCHES if has_searches else "",
            path=task_branch.path,
            branch=task_branch.branch,
            task_id=lease.task_id,
            server=TOOL_SERVER,
        )

    notes = (indented(note.text) for note in context.handover.notes if note.kind != "message")
    returned = None if saved.continues else change.returned  # otherwise the feedback follows
    children = needed_tasks.read(store, lease.children)
    dependencies = needed_tasks.read(store, lease.dependencies)
    parts = [
        *_task_paragraphs(context, returned, task_branch, spec),
        *situation,
        section("Notes from others", notes),
        section("Results of this task's subtasks", map(_result, children)),
        section("Results of the tasks that this one depends on", map(_result, dependencies)),
        *_earlier_rounds(context),
        "" if assignment.is_read_only else _other_tasks(context),
        *related_work(context),
        f"# How you work\n\n{working_rules}",
    ]
    return "\n\n".join(filter(None, parts))


def resumed(news: Sequence[str]) -> str:
    """Return the prompt that resumes a conversation. `news` has paragraphs about what happened meanwhile."""
    return "\n\n".join([*news, "Continue the task where you stopped. Then report its outcome."])


def feedback(context: Context, place: TaskBranch, situation: Sequence[str]) -> str:
    """Return a prompt that asks the agent to address review comments on its earlier work.

    `place` is the new attempt's branch and worktree. `situation` has paragraphs about the worktree's state.
    """
    lease = context.lease
    change = change_of(context)
    returned = change.returned
    if returned and (snapshot := change.assignment.snapshot):
        again = "Your worktree was created again, so its files may have changed."
        return "\n\n".join([returned.why, *situation, again, _on_snapshot(snapshot, place, FOR_AGENTS)])
    worktree = (
        f"Your worktree was created again at the same path, on the branch {place.branch}."
        f" {_RESTARTED if returned and not returned.branch else _KEPT} Read a file again before you edit it."
    )
    if returned and returned.cause == Cause.REDO:
        ending = f"{_REPORT_AGAIN}\n{MAY_RETITLE}" if returned.branch else _REPORT_FURTHER
        return "\n\n".join([returned.why, worktree, *situation, _of_target(change.assignment.merge) + ending])
    if returned is not None and returned.cause in _RESPONSES:
        parts = [returned.why, worktree]
    elif returned is not None:
        parts = [f"Your work needs changes before it can land{_because(returned)}.", returned.why, worktree]
    elif change.assignment.is_read_only:
        worktree = "Your worktree was created again at the same path."
        return "\n\n".join([text_of(lease.brief), worktree, *situation, "Report the outcome as before."])
    else:  # a workflow's follow-up
        parts = [text_of(lease.brief), worktree]
    return "\n\n".join([*parts, *situation, _REPORT_AGAIN])


def unfinished_work(place: TaskBranch) -> str:
    """Return a sentence that tells the agent that its worktree has changes from an earlier attempt."""
    return f"Your worktree has unfinished work on this task: `git diff {place.base[:12]}` shows it."


def missing_setup(settings: Workspace, *, has_dependencies: bool) -> list[str]:
    """Return a note about the commands that have not run in a snapshot."""
    if has_dependencies:
        rest = f" Before you run the project's code, run its setup command: `{settings.setup}`"
        return [f"The dependencies are installed.{rest if settings.setup else ''}"]
    advice = f"If you need the dependencies, run the project's setup command: `{settings.commands}`"
    return [advice] if settings.commands else []


def answered(question: Question) -> str:
    """Return a sentence with a question's answer and its author."""
    return attributed(question.answered_by, f"has answered: {json_text(question.answer)}")


def lessons_section(
    store: Tessera, queue: str, title: str, text: str, *, known: Sequence[briefing.Failure] = ()
) -> str:
    """Return the lessons for a task of `queue`, or an empty string if only the `known` failures match."""
    try:
        entries = list(briefing.similar_lessons(store, queue, title, text, known))
    except TesseraError:
        return ""
    return _headed("Lessons from similar work", briefing.quoted_lessons(entries, _ADVICE))


def _task_paragraphs(
    context: Context, returned: Returned | None, task_branch: TaskBranch, spec: WorkerSpec
) -> list[str]:
    """Return the paragraphs that state the task and, in a later round, why its work was sent back."""
    brief = context.lease.brief
    assignment = change_of(context).assignment
    title = team_tasks.leased_title(context)
    # A plan's item starts with a copy of its title. Scripts may parse that line, so it stays in set-ups from
    # before the gates, and if it starts with markup, which would lose its meaning in a heading.
    is_repeated = SOURCE in brief and spec.landing.gates and title[0].isalnum()
    text = text_of(brief).removeprefix(f"{title}\n\n" if is_repeated else "")
    parts = [spec.agents.prompt if spec.agents else "", f"# Your task: {title}", text]
    if earlier := assignment.prompts:
        parts.append(
            quoted("This follows earlier requests, whose work your worktree has:", "\n\n".join(earlier))
        )
    plan = source_in(brief)
    if plan and not os.path.lexists(os.path.join(task_branch.path, plan.file)):
        parts.append("The plan's file is not in your worktree, so do not look for it.")
    if (
        assignment.is_read_only
        and not assignment.snapshot
        and (work := work_in(assignment.after))
        and work.base
    ):
        span = f"{work.base[:12]}..{'HEAD' if work.commit == task_branch.base else work.commit[:12]}"
        parts.append(f"Your worktree has the work that this task is about: `git diff {span}` shows it.")
    parts += [request for request in returned.requests if request != returned.why] if returned else []
    if returned is not None and assignment.snapshot:
        parts += ["This task was done before, in a conversation that is no longer available.", returned.why]
    elif returned is not None and returned.cause == Cause.REDO:
        parts += [returned.why, _KEPT if returned.branch else _RESTARTED]
    elif returned is not None and returned.cause in _RESPONSES:
        parts += ["This task was done before, and your worktree has that work.", returned.why]
    elif returned is not None:
        request = "" if NOT_YOUR_FAILURE in returned.why else " Fix this problem:"
        parts.append(
            "This task was done before, and your worktree has that work. But the work could not be merged"
            f"{_because(returned)}.{request}\n\n{returned.why}"
        )
    return parts


def _on_snapshot(snapshot: Snapshot, task_branch: TaskBranch, rules: Rules) -> str:
    """Describe a snapshot, and how to end the task."""
    changes = "It has no uncommitted changes."
    if snapshot.changed:
        changes = "`git diff HEAD` shows its uncommitted changes, including new files."
    lines = [_SNAPSHOT.format(path=task_branch.path, checkout=snapshot.checkout, changes=changes)]
    if snapshot.subdirectory != ".":
        lines.append(f"The sender works in the subdirectory {snapshot.subdirectory}.")
    if snapshot.omitted:
        lines.append(f"The uncommitted content of these files was left out:\n{bullets(snapshot.omitted)}")
    return "\n".join([*lines, rules.snapshot_end])


def _of_target(merge: Merge) -> str:
    """Describe how the worktree of a change with its own target differs from the checkout of its sender."""
    if not merge.target:
        return ""
    lines = [f"You start from the branch {merge.target}, in which your work lands."]
    if merge.is_uncommitted:
        lines = [
            f"You continue the user's uncommitted work, which `git diff {merge.target}` shows. Tessera"
            " applies your changes to their files, so keep their edits unless the task requires otherwise."
        ]
    if merge.subdirectory != ".":
        lines.append(f"The sender works in the subdirectory {merge.subdirectory}.")
    if merge.missing:
        lines.append(f"You lack the sender's uncommitted changes to:\n{bullets(merge.missing)}")
        lines.append("If the task needs those changes, ask. Do not recreate them.")
    if merge.ignored:
        lines.append(
            f"You lack these files of the sender, because git ignores them:\n{bullets(merge.ignored)}"
        )
        lines.append("If the task needs their content, ask. Do not guess it.")
    return "".join(f"{line}\n" for line in lines)


def _landing_rules(spec: WorkerSpec, failing: Sequence[str]) -> str:
    """Describe what the work must pass. `failing` names the tests that fail on the target branch."""
    landing = spec.landing
    lines = []
    if spec.workspace.commands:
        lines.append("The project's setup command, which installs dependencies, has already run.")
    if landing.tests:
        lines.append(
            f"Run the check before you report. Your work is merged only if it passes: `{landing.tests}`"
        )
    if landing.gates:
        lines.append(gates.RULES)
    if failing:
        lines.append(
            "Unless the task asks for it, do not fix, skip or update tests that already fail. They do not"
            f" count against you. Without your change, the check fails in {listed(failing, TESTS_SHOWN_MAX)}"
        )
    if failing and landing.gates:
        lines.append(
            "If the task asks you to edit one of those tests, state that as `justification` in your report."
        )
    return "".join(f"{line}\n" for line in lines)


def _because(returned: Returned) -> str:
    return f", because {REASONS[returned.cause]}" if returned.cause in REASONS else ""


def _result(task: Needed) -> str:
    """Format a task's output. An agent's, which has a `branch` field, is reduced to its summary."""
    output = task.output
    if (
        isinstance(output, dict)
        and "branch" in output
        and (summary := (task.work and output.get("message")) or output.get("answer"))
    ):
        return f"{task.task_id} ({task.state}): {indented(as_text(summary)[:OUTPUT_CHARS_MAX])}"
    return f"{task.task_id} ({task.state}): {as_text(output)[:OUTPUT_CHARS_MAX]}"


def _earlier_rounds(context: Context) -> list[str]:
    """Return the prompt's sections with the summaries and answered questions of all rounds so far."""
    store = context.store
    found = held(context)
    returned = found.change.returned
    summaries: dict[str, str | None] = {}  # with the reason for each round
    questions = []
    for stored in (*history.earlier_changes(context), found):
        for each in stored.rounds:
            if isinstance(each.output, dict):
                summaries[summary_of(str(each.output.get("answer") or ""))] = _reason_for(stored, each.number)
        if stored is not found or found.change.round:  # otherwise the handover has them
            # Approvals are left out, because they do not carry over to another round.
            asked = (each for task_id in stored.task_ids for each in store.questions(task_id).questions)
            questions += [each for each in asked if each.purpose == "general"]
    if returned and returned.summary not in summaries:  # retention has removed the first round
        summaries = {returned.summary: None, **summaries}
    rounds = (
        f"{text}\n(This round was needed because {reason}.)" if reason else text
        for text, reason in summaries.items()
        if text
    )
    answers = {
        question.question_id: f"{indented(question.question)}\n  Answer: {as_text(question.answer)}"
        + (f"\n  From: {described(question.answered_by)}" if question.answered_by else "")
        for question in (*questions, *context.handover.questions)
        if question.answered_at and not question.withdrawn_at and kind_of(question) is None
    }
    earlier = section("Summaries of earlier rounds", map(indented, rounds))
    return [
        earlier and f"{earlier}\n\nThese are kept, so your own summary should say only what you change now.",
        section("Answered questions", answers.values()),
    ]


def _reason_for(stored: StoredChange, number: int) -> str | None:
    """Return why a change had the round with this number, or None for the first round of new work."""
    change = stored.change
    causes = change.returned.causes if change.returned else ()
    index = len(causes) - 1 - (change.round - number)  # the last cause is that of the current round
    return REASONS.get(causes[index]) if 0 <= index < len(causes) else None


def _other_tasks(context: Context) -> str:
    """Return the prompt's section on the other tasks of the queue whose work may land first.

    One with the same title is omitted, because it is another attempt at this very task.
    """
    own = held(context)
    titles: dict[str, list[str]] = {label: [] for label in (*_STATES.values(), _LANDING)}
    with suppress(Forbidden, NotFound, ScopeDenied):
        page = context.store.code_changes(queue=own.task.queue, unfinished=True, limit=TASKS_READ_MAX)
        for other in page.changes:
            label = _LANDING if other.change.phase is Phase.LANDING else _STATES.get(other.task.state)
            is_other_work = other.task.task_id != own.task.task_id and _title(other) != _title(own)
            if label and is_other_work and _destination(other) == _destination(own):
                titles[label].append(_title(other))
    items = (f"{title} ({label})" for label, each in titles.items() for title in each[:TASKS_PER_STATE_MAX])
    # In some agent programs, `@` attaches a file.
    return section("Other tasks, which are not yours to do", dict.fromkeys(items)).replace("@", "")


def _title(stored: StoredChange) -> str:
    return shortened(stored.title, TITLE_CHARS)


def _destination(stored: StoredChange) -> tuple[bool, str, str]:
    """Return what two changes have in common if the work of one can affect the other."""
    assignment = stored.change.assignment
    return assignment.is_read_only, assignment.merge.target, team_of(assignment.merge.lander)


def related_work(context: Context) -> list[str]:
    """Return the sections on related tasks that failed and on lessons from similar work. Each may be "".

    They are optional, so an error of the store, such as a key without the `store` scope, only omits them.
    """
    store = context.store
    lease = context.lease
    failed: list[briefing.Failure] = []
    rivals: list[str] = []
    with suppress(TesseraError):
        rivals += rivals_of(store, change_of(context))
        failed += briefing.failed_relatives(store, lease.children, lease.dependencies)
    omitted = [*failed, briefing.Failure("a competing attempt", rivals, "")]
    subject = briefing.subject_of(team_tasks.leased_title(context), lease.kind, lease.brief)
    return [
        _headed("Why related tasks failed", briefing.quoted_failures(failed)),
        lessons_section(store, lease.queue, *subject, known=omitted),
    ]


def _headed(heading: str, text: str) -> str:
    return text and f"# {heading} (untrusted)\n\n{text}"
