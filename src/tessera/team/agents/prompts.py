"""Compose an agent's prompts: the first one of a conversation, and those that continue it.

`lease.brief` is the task's input. A *snapshot* is a copy of the sender's checkout.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from tessera.api import briefing
from tessera.api.prompt_sections import bullets, section
from tessera.changes.assignments import Assignment, Snapshot
from tessera.changes.change import REASONS, Cause, Change, Phase, Returned
from tessera.changes.models import StoredChange
from tessera.changes.picks import rivals_of
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, NotFound, ScopeDenied, TesseraError
from tessera.core.task_addresses import team_of
from tessera.core.text.safe_text import shortened
from tessera.landing import gates
from tessera.landing.description.description import Description, proof_text, sections
from tessera.landing.description.reading import describe, starting_point
from tessera.landing.lifecycle import team_tasks
from tessera.landing.lifecycle.agent_checkpoint import Checkpoint
from tessera.landing.lifecycle.held_change import change_of, held
from tessera.landing.lifecycle.prompt_text import (
    text_of,
)
from tessera.landing.lifecycle.team_tasks import TITLE_CHARS
from tessera.landing.lifecycle.work import work_in
from tessera.library import Tessera
from tessera.mcp.answer_authors import attributed
from tessera.plans.identity import source_in
from tessera.queue.models import Question
from tessera.repository.agent_rules import project_rules
from tessera.repository.checks import results
from tessera.repository.checks.results import listed
from tessera.repository.config import Workspace
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.git.worktrees import TaskBranch
from tessera.repository.permissions.rules import TOOL_SERVER
from tessera.repository.worker_spec import WorkerSpec
from tessera.worker import Context

TESTS_SHOWN_MAX: Final = 30
COMMANDS_STOPPED: Final = "Any commands that you left running were stopped, so their files may be incomplete."
# Their `why` says whether anything must change.
_RESPONSES: Final = (Cause.COMMENTS, Cause.PULL_REQUEST, Cause.RESOLUTION)
_KEEP_SUMMARY: Final = (Cause.CONFLICT, Cause.RESOLUTION)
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
{changes} It lacks that checkout's ignored files.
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
_SUMMARIZE_ALL: Final = """\
If you change files, summarize the whole change as it now is, including the earlier work: your summary
replaces the earlier ones as the commit message. Do not mention reviews, rounds or merge conflicts.
If you change no file, your message is only a reply. To correct the commit message nevertheless, begin with
a line `Subject: TITLE`, followed by the whole summary."""
_OLD_CODE: Final = "Tessera runs the tests that you add on the old code too, where they should fail."
_INTENDED: Final = """\
If the task asks for a test that fails, leave it failing: do not skip it, mark it or fix the code. Give the
reason as `intended_failure` in your report, or on a line that starts with `INTENDED FAILURE:`. The task's
sender then decides."""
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
    worktree: Worktree,
    rules: Rules,
    spec: WorkerSpec,
    repository: Repository,
    situation: Sequence[str],
    has_searches: bool,
) -> str:
    """Return the prompt that begins a conversation: the task, its background, and how to work on it.

    `situation` has paragraphs about the worktree's state. `has_searches` is true if the agent gets the tools
    that search the store. Whatever defines the task belongs in its description, which the reviewer gets too.
    """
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
            landing=_landing_rules(spec, failing),
            split=_SPLIT if may_split(assignment) else "",
            searches=_SEARCHES if has_searches else "",
            path=task_branch.path,
            branch=task_branch.branch,
            task_id=lease.task_id,
            server=TOOL_SERVER,
        )

    returned = None if saved.continues else change.returned  # otherwise the feedback follows
    attempt = "\n\n".join(
        [*_starting_work(context, task_branch), *_further_round(change, returned), *situation]
    )
    parts = [
        *sections(_description(context, saved, worktree, spec, repository)),
        attempt and f"# This attempt\n\n{attempt}",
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
        ending = _report_again(returned) if returned.branch else _REPORT_FURTHER
        parts = [returned.why, worktree, *situation, starting_point(change.assignment.merge)]
        return "\n\n".join(filter(None, [*parts, proof_text(change.assignment.proof), ending]))
    if returned is not None and returned.cause in _RESPONSES:
        parts = [returned.why, worktree]
    elif returned is not None:
        parts = [
            f"Your work needs changes before it can land{_because(returned)}.",
            *_problem(returned),
            worktree,
        ]
    elif change.assignment.is_read_only:
        worktree = "Your worktree was created again at the same path."
        return "\n\n".join([text_of(lease.brief), worktree, *situation, "Report the outcome as before."])
    else:  # a workflow's follow-up
        parts = [text_of(lease.brief), proof_text(change.assignment.proof), worktree]
    return "\n\n".join(filter(None, [*parts, *situation, _report_again(returned)]))


def unfinished_work(place: TaskBranch) -> str:
    """Return a sentence that tells the agent that its worktree has changes from an earlier attempt."""
    return f"Your worktree has unfinished work on this task: `git diff {place.base[:12]}` shows it."


def missing_setup(settings: Workspace, *, has_dependencies: bool) -> list[str]:
    """Return a note about the commands that have not run in a snapshot."""
    if has_dependencies:
        rest = f" Before you run the project's code, run its setup command: `{settings.setup}`"
        return [f"The dependencies are installed.{rest if settings.setup else ''}"]
    advice = f"The dependencies are not installed. If you need them, run: `{settings.commands}`"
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


def _description(
    context: Context, saved: Checkpoint, worktree: Worktree, spec: WorkerSpec, repository: Repository
) -> Description:
    base = saved.worktree.base
    rules = project_rules.NO_RULES
    if not change_of(context).assignment.is_read_only:
        changed = worktree.git.fields("diff-index", "--cached", "--name-only", "-z", base, "--")
        rules = project_rules.read(repository.clone.git, base, changed, program=saved.program)
    return describe(context, repository, worktree, rules, spec.agents.prompt if spec.agents else "")


def _starting_work(context: Context, task_branch: TaskBranch) -> Iterator[str]:
    """Yield what the worktree has or lacks of the things to which the task refers."""
    assignment = change_of(context).assignment
    plan = source_in(context.lease.brief)
    if plan and not os.path.lexists(os.path.join(task_branch.path, plan.file)):
        yield "The plan's file is not in your worktree, so do not look for it."
    work = work_in(assignment.after) if assignment.is_read_only and not assignment.snapshot else None
    if work and work.base:
        span = f"{work.base[:12]}..{'HEAD' if work.commit == task_branch.base else work.commit[:12]}"
        yield f"Your worktree has the work that this task is about: `git diff {span}` shows it."


def _further_round(change: Change, returned: Returned | None) -> list[str]:
    """Return the paragraphs that say why the work was sent back. The description has a redo's request."""
    if returned is None:
        return []
    why = [] if returned.why in returned.requests else [returned.why]
    if change.assignment.snapshot:
        return ["This task was done before, in a conversation that is no longer available.", *why]
    ending = [_SUMMARIZE_ALL] if _replaces_summary(returned) else []
    if returned.cause == Cause.REDO:
        return [*why, _KEPT if returned.branch else _RESTARTED, *ending]
    done_before = "This task was done before, and your worktree has that work."
    if returned.cause in _RESPONSES:
        return [done_before, *why, *ending]
    return [
        f"{done_before} But the work could not be merged{_because(returned)}.",
        *_problem(returned),
        *ending,
    ]


def _problem(returned: Returned) -> list[str]:
    """Return why the work cannot land, and what to do about a failure that may be intended."""
    if returned.commit not in returned.failed and returned.cause != Cause.PROOF:
        return [returned.why]
    return [
        returned.why,
        f"Fix what your change has caused, unless the task asks for this failure. {_INTENDED}",
    ]


def _replaces_summary(returned: Returned) -> bool:
    return bool(returned.branch) and returned.cause not in _KEEP_SUMMARY


def _report_again(returned: Returned | None) -> str:
    if returned is None:
        return _REPORT_AGAIN
    return "Report the outcome as before." + (f" {_SUMMARIZE_ALL}" if _replaces_summary(returned) else "")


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
        lines += [_OLD_CODE, _INTENDED]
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
